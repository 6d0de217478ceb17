/**
 * Decodes the body of a request, and refuses invalid bytes. Text is read in the charset that its `Content-Type` names.
 * JSON is UTF-8 whatever that header says (RFC 8259), because some clients put a default charset on every body.
 */
import { MIMEType, TextDecoder } from 'node:util'
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { quote } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { mediaType } from './route-call.ts'

/** Matches types such as `application/json`, `application/ld+json`, `application/x-ndjson` and `application/jsonl`. */
const JSON_TYPES = /[/+](?:x-)?(?:nd)?json(?:l|lines|-seq)?$/

/** A byte order mark of UTF-16 is obeyed, because no text in UTF-8 can begin with it. */
export function decodeJson(bytes: Uint8Array): string {
  const decoder = new TextDecoder(getBOMEncoding(bytes) ?? 'utf-8', { fatal: true })
  return decode(decoder, bytes, 'Send JSON in UTF-8, whatever charset Content-Type names')
}

/**
 * A byte order mark is part of the value, which must come back unchanged. The exception is the charset `utf-16`, which
 * leaves the order of the bytes to that mark.
 */
export function decodeText(bytes: Uint8Array, contentType: string | undefined): string {
  const charset = charsetOf(contentType)
  const readsMark = charset === 'utf-16'
  const encoding = (readsMark ? getBOMEncoding(bytes) : undefined) ?? charset
  let decoder: TextDecoder
  try {
    decoder = new TextDecoder(encoding, { fatal: true, ignoreBOM: !readsMark })
  } catch {
    throw unsupportedCharset(charset)
  }
  const advice = 'Name their charset in Content-Type, or send the bytes as application/octet-stream'
  return decode(decoder, bytes, advice)
}

function decode(decoder: TextDecoder, bytes: Uint8Array, advice: string): string {
  try {
    return decoder.decode(bytes)
  } catch {
    const text = `body: found bytes that are not ${decoder.encoding.toUpperCase()}. ${advice}`
    throw new HttpError('INVALID_REQUEST', text)
  }
}

/** Refuses text in another charset than UTF-8. It is for a handler that gets the bytes, and would misread them. */
export function refuseOtherCharset(contentType = ''): void {
  const type = mediaType(contentType)
  if (type === 'application/octet-stream' || JSON_TYPES.test(type)) return
  const charset = charsetOf(contentType)
  if (!/^utf-?8$/.test(charset)) throw unsupportedCharset(charset)
}

/** The charset in lower case. Default: `utf-8`. */
function charsetOf(contentType = ''): string {
  const at = contentType.indexOf(';')
  // Only the parameters are parsed, because `MIMEType` would throw for an invalid type.
  const charset = at < 0 ? null : new MIMEType(`text/plain${contentType.slice(at)}`).params.get('charset')
  // ASCII is a part of UTF-8. `TextDecoder` would read it as Windows-1252, and so accept any byte.
  if (charset === null || /^(?:us-)?ascii$/i.test(charset)) return 'utf-8'
  return charset.toLowerCase()
}

const unsupportedCharset = (charset: string): HttpError =>
  new HttpError('UNSUPPORTED_MEDIA_TYPE', `Content-Type: found the charset ${quote(charset)}, expected utf-8`)
