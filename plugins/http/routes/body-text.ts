/** Decodes the body of a request in the charset that its `Content-Type` names. Invalid bytes are refused. */
import { MIMEType, TextDecoder } from 'node:util'
import { getBOMEncoding } from '@exodus/bytes/encoding-lite.js'
import { quote } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'
import { mediaType } from './route-call.ts'

/**
 * In JSON, a byte order mark names the encoding. In a text it is part of the value, which must come back unchanged,
 * unless the charset is `utf-16`, which leaves the order of the bytes to that mark.
 */
export function decodeBody(
  bytes: Uint8Array,
  contentType: string | undefined,
  kind: 'json' | 'text',
): string {
  const charset = charsetOf(contentType)
  const readsMark = kind === 'json' || charset === 'utf-16'
  const encoding = (readsMark ? getBOMEncoding(bytes) : undefined) ?? charset
  try {
    return new TextDecoder(encoding, { fatal: true, ignoreBOM: !readsMark }).decode(bytes)
  } catch (error) {
    if (error instanceof RangeError) throw unsupportedCharset(charset)
    const advice = kind === 'text' ? ', or send the bytes as application/octet-stream' : ''
    const text = `body: found bytes that are not ${encoding.toUpperCase()}. Name their charset in Content-Type${advice}`
    throw new HttpError('INVALID_REQUEST', text)
  }
}

/** Refuses text in another charset than UTF-8. It is for a handler that gets the bytes, and would misread them. */
export function refuseOtherCharset(contentType = ''): void {
  const charset = charsetOf(contentType)
  if (mediaType(contentType) === 'application/octet-stream') return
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
