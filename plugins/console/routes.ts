/** Serves the page and its files. They are public, because they contain no data: the page asks for a token. */
import { createHash } from 'node:crypto'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { answer, type Route, type RouteAnswer, type RouteCall } from '../../engine/plugin.ts'
import { bundle } from './bundle.ts'

const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

const HEADERS = {
  'content-security-policy': POLICY,
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  vary: 'Accept-Encoding',
}

const ICON = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16" fill="#4a7be6"><circle cx="8" cy="4" r="3"/><circle cx="3.5" cy="12" r="3"/><circle cx="12.5" cy="12" r="3"/></svg>`

/** @param folder of the files, relative to the URL of the page: a proxy may serve it below any path. */
const pageWith = (folder: string): string => `<!doctype html>
<html lang="en">
  <head>
    <meta charset="utf-8">
    <meta name="viewport" content="width=device-width, initial-scale=1">
    <title>Concord</title>
    <link rel="icon" href="${folder}icon.svg">
    <link rel="stylesheet" href="${folder}style.css">
    <script type="module" src="${folder}app.js"></script>
  </head>
  <body>
    <div id="app"></div>
    <noscript>The console needs JavaScript.</noscript>
  </body>
</html>
`

interface PageFile {
  readonly type: string
  readonly text: string
  readonly gzipped: Uint8Array
  readonly etag: string
}

async function fileOf(type: string, text: string): Promise<PageFile> {
  const gzipped = await promisify(gzip)(text)
  return {
    type: `${type}; charset=utf-8`,
    text,
    gzipped,
    etag: `W/"${createHash('sha256').update(text).digest('base64url')}"`,
  }
}

/** By their paths after `/console`. */
async function loadFiles(): Promise<Readonly<Record<string, PageFile>>> {
  const { script, style } = await bundle()
  return {
    '': await fileOf('text/html', pageWith('console/')),
    '/': await fileOf('text/html', pageWith('')),
    '/app.js': await fileOf('text/javascript', script),
    '/style.css': await fileOf('text/css', style),
    '/icon.svg': await fileOf('image/svg+xml', ICON),
  }
}

/** Loaded at the first request, once for all nodes of the process. */
let files: ReturnType<typeof loadFiles> | undefined

async function serve(path: string, request: RouteCall['headers']): Promise<RouteAnswer> {
  const { type, text, gzipped, etag } = (await (files ??= loadFiles()))[path]!
  const headers = { ...HEADERS, etag }
  if (request['if-none-match'] === etag) return answer({ status: 304, headers })
  const acceptsGzip = /\bgzip\b(?!\s*;\s*q=0(?![.\d]*[1-9]))/.test(String(request['accept-encoding']))
  if (!acceptsGzip) return answer({ headers, raw: { type, body: text } })
  return answer({ headers: { ...headers, 'content-encoding': 'gzip' }, raw: { type, body: gzipped } })
}

const common = {
  method: 'GET',
  atRoot: true,
  tag: 'Console',
  permission: 'public',
  // Links to a page often get parameters from other sites.
  query: { type: 'object', properties: {}, additionalProperties: true },
} as const
const unchanged = {
  304: { description: 'The file has not changed since the version that `If-None-Match` names.' },
}

export const pageRoutes: readonly Route[] = [
  {
    ...common,
    path: '/console',
    summary: 'The console',
    responses: {
      200: { description: 'The page.', raw: 'text/html', schema: { type: 'string' } },
      ...unchanged,
    },
    handle: ({ headers }) => serve('', headers),
  },
  {
    ...common,
    path: '/console/:file',
    summary: 'Files of the console',
    params: {
      type: 'object',
      properties: { file: { type: 'string', enum: ['app.js', 'style.css', 'icon.svg', ''] } },
      required: ['file'],
    },
    responses: { 200: { description: 'A script, a style or an icon.', raw: '*/*' }, ...unchanged },
    handle: ({ params, headers }) => serve(`/${params['file']!}`, headers),
  },
]
