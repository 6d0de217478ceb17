/** The value argument of `put`: inline, from a file or from stdin; as JSON, text or bytes. */
import { UndecodableText, decodeText } from '../../../core/base/text.ts'
import { parseJson } from '../../../core/codec/tagged-json.ts'
import type { Cli } from '../cli.ts'
import { jsonIn, readInput, textIn } from '../input.ts'

/** `-` is stdin, `@file` a file, anything else is the value itself. */
export async function givenValue(cli: Cli, given: string, type: string | undefined): Promise<unknown> {
  if (given === '-') return valueOf(cli, await cli.stdin(), 'stdin', type)
  if (given.startsWith('@')) return valueOf(cli, await readInput(given.slice(1)), given.slice(1), type)
  return valueOf(cli, Buffer.from(given), undefined, type)
}

/** Without a type: JSON if it is JSON, else text, else bytes. */
function valueOf(cli: Cli, bytes: Buffer, source: string | undefined, type: string | undefined): unknown {
  if (type === 'bytes') return new Uint8Array(bytes)
  if (type === 'json') return jsonIn(textIn(bytes, source), source)
  if (type === 'text') return textIn(bytes, source, '--type bytes')
  let text: string
  try {
    text = decodeText(bytes)
  } catch (error) {
    if (!(error instanceof UndecodableText)) throw error
    if (looksLikeText(bytes))
      cli.hint(
        `stored as bytes: ${source ?? 'VALUE'}: ${error.message}. Use --type bytes if that is intended`,
      )
    return new Uint8Array(bytes)
  }
  if (looksLikeJson(text)) return parseJson(text)
  // JSON whose quotes a shell has removed is stored as text, without an error.
  if (/^\s*[{["]/.test(text)) {
    cli.hint(
      'stored as text: it begins like JSON, but is not valid JSON. Use --type json to refuse such a value, --type text if text is intended',
    )
  }
  return text
}

function looksLikeJson(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/** Text in a legacy code page, or in UTF-16 without a byte order mark. Most binary data has control characters. */
const looksLikeText = (bytes: Buffer): boolean =>
  // oxlint-disable-next-line no-control-regex
  !/[\0-\x08\x0e-\x1f]/.test(bytes.toString(bytes[1] === 0 ? 'utf16le' : 'latin1'))
