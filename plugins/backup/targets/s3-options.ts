/** Checks `s3.client` and `s3.upload`, which are passed to the AWS SDK. No message has their values, which may be secret. */
import { invalidOption, type S3Config } from '../options.ts'

export type Fields = Readonly<Record<string, unknown>>

/** Options of the client that exist as options of `s3`, where further settings depend on them. */
const OWN_CLIENT_FIELD = /^(?:region|endpoint|forcePathStyle)$/
/** Fields that name or describe a single object or part. */
const OWN_UPLOAD_FIELD =
  /^(?:Bucket|Key|Body|Content(?:Length|MD5)|Checksum(?!Algorithm$|Type$).+|UploadId|PartNumber|MultipartUpload|MpuObjectSize)$/

/** @throws `CONFIG_INVALID` - `client` is an instance, or has a field that is an option of `s3`. */
export function clientFields({ client }: S3Config): Fields {
  return checked('client', client, OWN_CLIENT_FIELD, (field) => `set plugins.backup.s3.${field} instead`)
}

/** @throws `CONFIG_INVALID` - `upload` is an instance, or has a field that Concord sets. */
export function uploadFields({ upload }: S3Config): Fields {
  return checked(
    'upload',
    upload,
    OWN_UPLOAD_FIELD,
    () => 'Concord sets this field for each object: remove it',
  )
}

/** Whether the client uses a request handler or an agent of the application, which may have other requests under way. */
export function sharesConnections({ requestHandler = {} }: Fields): boolean {
  if (!isPlain(requestHandler) || 'handle' in requestHandler) return true
  const { httpAgent = {}, httpsAgent = {} } = requestHandler
  return !isPlain(httpAgent) || !isPlain(httpsAgent)
}

/**
 * Returns the options for the HTTPS agent, or undefined if the application brings its own agent or request handler. The
 * defaults are those of the SDK, except that certificates are checked even with `NODE_TLS_REJECT_UNAUTHORIZED=0`.
 */
export function httpsAgentOptions({ requestHandler = {} }: Fields): Fields | undefined {
  if (!isPlain(requestHandler) || 'handle' in requestHandler) return undefined
  const { httpsAgent = {} } = requestHandler
  if (!isPlain(httpsAgent)) return undefined
  return { keepAlive: true, maxSockets: 50, rejectUnauthorized: true, ...httpsAgent }
}

/** Those of the named fields that are set. */
export const picked = (fields: Fields, names: readonly string[]): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([name]) => names.includes(name)))

function checked(
  option: string,
  fields: object | undefined,
  reservedNames: RegExp,
  advice: (field: string) => string,
): Fields {
  if (fields === undefined) return {}
  if (!isPlain(fields))
    throw invalidOption(`s3.${option}`, 'expected a plain object of options, found an instance')
  const field = Object.keys(fields).find((name) => reservedNames.test(name))
  if (field !== undefined) throw invalidOption(`s3.${option}.${field}`, advice(field))
  return writableCopy(fields) as Fields
}

/** A config is frozen, and the SDK writes to some of its options, such as `credentials`. Keeps instances and functions. */
function writableCopy(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(writableCopy)
  if (!isPlain(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, writableCopy(field)]))
}

/** Also true for a plain object of another realm. */
function isPlain(value: unknown): value is Fields {
  if (typeof value !== 'object' || value === null) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  return prototype === null || Object.getPrototypeOf(prototype) === null
}
