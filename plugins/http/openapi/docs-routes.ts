/**
 * The routes with which people and tools can explore a node's HTTP API. They need no token.
 *
 * - `/api/v1/openapi.json` and `/openapi.json` return the OpenAPI document, which describes the routes.
 * - `/api/docs` is a page that displays the document with Swagger UI. `/api/docs/:file` serves its scripts and styles.
 *
 * Swagger UI comes from the optional package `swagger-ui-dist` on the node's machine. The page makes no requests to
 * other hosts, and its content security policy forbids them.
 *
 * A proxy or an application may serve the API below any path, such as `/store/api/docs`. So the page and the document
 * use relative URLs.
 */
import { readFile } from 'node:fs/promises'
import * as nodeModule from 'node:module'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { answer, type Route, type RouteCall } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { object } from '../routes/schemas.ts'

/** The heading under which the document lists these routes. */
const TAG = 'Health'
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; connect-src 'self'; frame-ancestors 'none'; base-uri 'none'"

/** The files of `swagger-ui-dist` that are served, with their media types. No other file of the package is served. */
const FILES: Readonly<Record<string, string>> = {
  'swagger-ui.css': 'text/css; charset=utf-8',
  'swagger-ui-bundle.js': 'text/javascript; charset=utf-8',
}

/** @param files the directory of the page's scripts and styles, as a URL relative to the page. */
const pageWith = (files: string): string => `<!doctype html>
<html lang="en">
  <head>
    <meta charset="utf-8">
    <title>Concord HTTP API</title>
    <link rel="icon" href="data:,">
    <link rel="stylesheet" href="${files}swagger-ui.css">
  </head>
  <body>
    <div id="ui"></div>
    <script src="${files}swagger-ui-bundle.js"></script>
    <script src="${files}start.js"></script>
  </body>
</html>
`

/** The script `start.js`, which starts Swagger UI. It finds the document relative to the script's own URL. */
const START = `const url = new URL('../v1/openapi.json', document.currentScript.src).href
SwaggerUIBundle({ url, dom_id: '#ui', deepLinking: true, validatorUrl: null })
`

const headers = {
  'content-security-policy': POLICY,
  'x-content-type-options': 'nosniff',
  'cache-control': 'no-cache',
}

const page = (type: string, body: string | Uint8Array) => answer({ headers, raw: { type, body } })

/** Whether the package with the files of the page is installed. */
export const hasPage = (): boolean => findPackage() !== undefined

function packageDir(): string {
  const dir = findPackage()
  if (dir !== undefined) return dir
  throw new HttpError(
    'NOT_FOUND',
    'the documentation page needs a package: install swagger-ui-dist@5 on the node',
  )
}

/**
 * Returns the directory of `swagger-ui-dist`, or undefined if it is not installed. Looks for the package from this
 * file, and then from the working directory, because this file may be part of a bundle that lives elsewhere.
 */
function findPackage(): string | undefined {
  for (const from of [import.meta.url, pathToFileURL(join(process.cwd(), 'package.json'))]) {
    try {
      return dirname(nodeModule.findPackageJSON('swagger-ui-dist', from)!)
    } catch {
      // The package is not installed there.
    }
  }
  return undefined
}

async function file({ params }: RouteCall): Promise<unknown> {
  const name = params['file']!
  // Some proxies and people write `/api/docs/`, with a final slash. Serve the page there too.
  if (name === '') return html('')
  if (name === 'start.js') return page('text/javascript; charset=utf-8', START)
  const type = Object.hasOwn(FILES, name) ? FILES[name] : undefined
  if (type === undefined) throw new HttpError('NOT_FOUND', 'API endpoint not found')
  return page(type, await readFile(join(packageDir(), name)))
}

function html(files: string): unknown {
  // Throws `NOT_FOUND` if the package is missing, because the page would stay blank without it.
  packageDir()
  return page('text/html; charset=utf-8', pageWith(files))
}

/**
 * Returns the routes. A route's `path` is below `/api/v1`, unless the route has `atRoot`.
 *
 * @param document returns the OpenAPI document as JSON. It is called for each request, so it sees all routes. Its
 *   argument `root` is the server's root URL relative to the document, such as `../..` for `/api/v1/openapi.json`.
 * @param withPage whether to serve the page as well as the document.
 */
export function docsRoutes(document: (root: string) => string, withPage: boolean): readonly Route[] {
  const common = { method: 'GET', tag: TAG, permission: 'public', query: object({}) } as const
  const json = { 200: { description: 'OpenAPI 3.1.', raw: 'application/json', schema: { type: 'object' } } }
  const spec = (root: string) => () =>
    answer({
      headers: { 'cache-control': 'no-cache' },
      raw: { type: 'application/json; charset=utf-8', body: document(root) },
    })
  const shown = { 200: { description: 'The page.', raw: 'text/html', schema: { type: 'string' } } }
  const routes: Route[] = [
    {
      ...common,
      path: '/openapi.json',
      summary: 'The OpenAPI document of the API',
      responses: json,
      examples: [{ summary: 'The document' }],
      handle: spec('../..'),
    },
    {
      ...common,
      path: '/openapi.json',
      atRoot: true,
      summary: 'The same as /api/v1/openapi.json',
      responses: json,
      handle: spec('.'),
    },
  ]
  if (!withPage) return routes
  return [
    ...routes,
    {
      ...common,
      path: '/api/docs',
      atRoot: true,
      summary: 'The documentation page of the API',
      responses: shown,
      handle: () => html('docs/'),
    },
    {
      ...common,
      path: '/api/docs/:file',
      atRoot: true,
      summary: 'Files of the documentation page',
      params: object({ file: { type: 'string', enum: [...Object.keys(FILES), 'start.js', ''] } }, ['file']),
      responses: { 200: { description: 'A script or a style.', raw: '*/*' } },
      handle: file,
    },
  ]
}
