/**
 * A small S3 server for tests, on this machine: it has one bucket, and refuses what a test wants it to
 * refuse.
 */
import { createHash } from 'node:crypto'
import { type IncomingMessage, type ServerResponse, createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import type { TestContext } from 'node:test'

interface S3Request {
  readonly method: string
  /** Of the object; `''` of the bucket. */
  readonly key: string
  readonly headers: IncomingMessage['headers']
  readonly query: URLSearchParams
  readonly isUpload: boolean
  readonly body: Buffer
}

export interface Refusal {
  readonly status: number
  readonly code: string
  readonly headers?: Record<string, string>
  /** Elements beside code and message. */
  readonly more?: string
}

export interface S3Server {
  readonly endpoint: string
  readonly objects: Map<string, Buffer>
  /** By key; others are `STANDARD`. */
  readonly storageClasses: Map<string, string>
  /** By key, for archived objects: whether their restoration is still in progress. */
  readonly restoring: Map<string, boolean>
  /** Maximum number of objects in a page of a listing. */
  pageSize: number
  /** Whether uploads are answered with the id of a version. */
  isVersioned: boolean
  /** Whether a listing of this prefix shows an object that exists. */
  isListed: (key: string, prefix: string) => boolean
  readonly requests: S3Request[]
  /** Keys of the uploads that were begun and not completed, by their ids. */
  readonly unfinished: Map<string, string>
  refuse: (request: S3Request) => Refusal | undefined
  /** Returns true for a request that it answers itself, or never. */
  intercept: (request: S3Request, response: ServerResponse) => boolean
}

const BUCKET = '/backups/'

export async function s3Server(t: TestContext): Promise<S3Server> {
  const objects = new Map<string, Buffer>()
  const storageClasses = new Map<string, string>()
  const parts = new Map<string, Map<number, Buffer>>()
  const found: { -readonly [K in keyof S3Server]: S3Server[K] } = {
    ...{ endpoint: '', objects, storageClasses, requests: [], refuse: () => undefined },
    ...{ unfinished: new Map(), restoring: new Map(), pageSize: 1000, intercept: () => false },
    ...{ isVersioned: false, isListed: () => true },
  }
  const answer = (request: S3Request, response: ServerResponse): void => {
    const { method, key, query, body, headers } = request
    const uploadId = query.get('uploadId')
    const etag = { etag: `"${createHash('md5').update(body).digest('hex')}"` }
    if (found.isVersioned && request.isUpload) response.setHeader('x-amz-version-id', found.requests.length)
    if (key === '' && query.has('uploads')) return void response.end(uploadsOf(found.unfinished))
    if (method === 'DELETE' && uploadId !== null) {
      found.unfinished.delete(uploadId)
      return void response.writeHead(204).end()
    }
    if (key === '') return void response.end(listing(found, request))
    if (method === 'POST' && query.has('uploads')) {
      const id = `upload-${parts.size}`
      parts.set(id, new Map())
      found.unfinished.set(id, key)
      return void response.end(
        xml(
          'InitiateMultipartUploadResult',
          `<Bucket>backups</Bucket><Key>${key}</Key><UploadId>${id}</UploadId>`,
        ),
      )
    }
    if (method === 'PUT' && uploadId !== null) {
      parts.get(uploadId)!.set(Number(query.get('partNumber')), body)
      return void response.writeHead(200, etag).end()
    }
    if (method === 'POST' && uploadId !== null) {
      const all = [...parts.get(uploadId)!].toSorted(([a], [b]) => a - b).map(([, part]) => part)
      objects.set(key, Buffer.concat(all))
      found.unfinished.delete(uploadId)
      return void response.end(
        xml('CompleteMultipartUploadResult', `<Key>${key}</Key><ETag>"${all.length}"</ETag>`),
      )
    }
    if (method === 'PUT') {
      objects.set(key, body)
      return void response.writeHead(200, etag).end()
    }
    if (method === 'DELETE') {
      objects.delete(key)
      return void response.writeHead(204).end()
    }
    const object = objects.get(key)
    if (object === undefined) return void response.writeHead(404).end(xml('Error', '<Code>NoSuchKey</Code>'))
    const range = /bytes=(\d+)-(\d+)/.exec(headers.range ?? '')
    if (range === null) return void response.end(object)
    response.writeHead(206).end(object.subarray(Number(range[1]), Number(range[2]) + 1))
  }
  const server = createServer((incoming, response) => {
    const serve = (body: Buffer): void => {
      const { pathname, searchParams: query } = new URL(incoming.url!, 'http://s3')
      const method = incoming.method!
      const isUpload = method === 'PUT'
      const isInHost = incoming.headers.host!.startsWith('backups.')
      const key = decodeURIComponent(pathname).slice(isInHost ? 1 : BUCKET.length)
      const request = { method, key, headers: incoming.headers, query, body, isUpload }
      found.requests.push(request)
      if (found.intercept(request, response)) return
      const refusal = found.refuse(request)
      if (refusal === undefined) return answer(request, response)
      const { status, code, headers = {}, more = '' } = refusal
      response.writeHead(status, headers)
      response.end(xml('Error', `<Code>${code}</Code><Message>refused by the test</Message>${more}`))
    }
    // The client may give up a request while it sends the body.
    void buffer(incoming).then(serve, () => undefined)
  })
  await new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve))
  t.after(() => {
    server.closeAllConnections()
    server.close()
  })
  found.endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return found
}

function listing(
  { objects, storageClasses, restoring, pageSize, isListed }: S3Server,
  { query, headers }: S3Request,
): string {
  const prefix = query.get('prefix') ?? ''
  const keys = [...objects.keys()]
    .filter((key) => key.startsWith(prefix) && !(query.has('delimiter') && key.includes('/', prefix.length)))
    .filter((key) => isListed(key, prefix))
    .toSorted()
  const from = Number(query.get('continuation-token') ?? 0)
  const contents = keys.slice(from, from + pageSize).map((key) => {
    const hasStatus = restoring.has(key) && headers['x-amz-optional-object-attributes'] === 'RestoreStatus'
    const status = `<RestoreStatus><IsRestoreInProgress>${restoring.get(key)}</IsRestoreInProgress></RestoreStatus>`
    return `<Contents><Key>${key}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified><Size>${objects.get(key)!.length}</Size><StorageClass>${storageClasses.get(key) ?? 'STANDARD'}</StorageClass>${hasStatus ? status : ''}</Contents>`
  })
  const isTruncated = from + pageSize < keys.length
  // Some services send the element on the last page too, without content.
  const next = `<NextContinuationToken>${isTruncated ? from + pageSize : ''}</NextContinuationToken>`
  return xml('ListBucketResult', `<IsTruncated>${isTruncated}</IsTruncated>${next}${contents.join('')}`)
}

const uploadsOf = (unfinished: S3Server['unfinished']): string => {
  const uploads = [...unfinished].map(
    ([id, key]) =>
      `<Upload><Key>${key}</Key><UploadId>${id}</UploadId><Initiated>2020-01-01T00:00:00.000Z</Initiated></Upload>`,
  )
  return xml('ListMultipartUploadsResult', `<IsTruncated>false</IsTruncated>${uploads.join('')}`)
}

const xml = (name: string, inner: string): string =>
  `<?xml version="1.0" encoding="UTF-8"?><${name}>${inner}</${name}>`
