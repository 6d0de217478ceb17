/**
 * Serves the console, Concord's web page for operators: its HTML, script, style sheet and icon.
 *
 * These routes need no permission, because the files contain no data from the store. The page asks the user for an
 * access token, and sends that token with its own requests to the HTTP API.
 *
 * The files are prepared and compressed once, and then kept in memory. Each has a hash of its content as its ETag, so a
 * browser that already has the file gets a 304 response.
 */
import { createHash } from 'node:crypto'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { loadOnce } from '../../engine/helpers/load-once.ts'
import { answer, type Route, type RouteAnswer, type RouteCall } from '../../engine/plugin.ts'
import { bundle } from './bundle.ts'

/** Lets the page load from and connect to its own origin only, and keeps other pages from showing it in a frame. */
const POLICY =
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

const HEADERS = {
  'content-security-policy': POLICY,
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  vary: 'Accept-Encoding',
}

const ICON = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16" fill="#4a7be6"><circle cx="8" cy="4" r="3"/><circle cx="3.5" cy="12" r="3"/><circle cx="12.5" cy="12" r="3"/></svg>`

/**
 * Returns the page's HTML.
 *
 * @param folder the path from the page's URL to its files: `console/` for the URL `/console`, and empty for
 *   `/console/`. The links are relative, because a proxy may serve the page below any path.
 */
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

/** Prepares all files, and returns them by the part of their path that follows `/console`. */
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

/** The files are loaded at the first request. If a process runs several Concord servers, they share this copy. */
const files = loadOnce(loadFiles)

async function serve(path: string, request: RouteCall['headers']): Promise<RouteAnswer> {
  const { type, text, gzipped, etag } = (await files())[path]!
  const headers = { ...HEADERS, etag }
  if (request['if-none-match'] === etag) return answer({ status: 304, headers })
  // Look for `gzip` in the header, but not with the weight zero. `gzip;q=0` refuses it, and `gzip;q=0.5` accepts it.
  const acceptsGzip = /\bgzip\b(?!\s*;\s*q=0(?![.\d]*[1-9]))/.test(String(request['accept-encoding']))
  if (!acceptsGzip) return answer({ headers, raw: { type, body: text } })
  return answer({ headers: { ...headers, 'content-encoding': 'gzip' }, raw: { type, body: gzipped } })
}

/** The settings of both routes. `atRoot` puts a route at the root of the server instead of below `/api/v1`. */
const common = {
  method: 'GET',
  atRoot: true,
  tag: 'Console',
  permission: 'public',
  // Accept any query parameters, because other sites often add their own to a link.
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
