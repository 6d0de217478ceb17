/**
 * `concord export` prints a consistent view of the keys as lines of JSON, `{ key, value, ttl? }`; `concord import`
 * writes them to a store in atomic batches. Values are in the tagged JSON that `get` prints (core/codec/tagged-json.ts).
 * The remaining time to live is exported too, and starts again at the import.
 */
import { createReadStream } from 'node:fs'
import { once } from 'node:events'
import type { RemoteStore } from '../../client/remote-store.ts'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { escapeLine } from '../../../core/base/control-characters.ts'
import { didYouMeanOption, numberHint } from '../../../core/base/hints.ts'
import { decodeLines, UndecodableText } from '../../../core/base/text.ts'
import type { PutItem, TxnRequest, Value } from '../../../core/api/types.ts'
import type { Cli } from '../cli.ts'
import { CliError, EXIT } from '../failure.ts'
import { fromJson, readJson, toJson } from '../../../core/codec/tagged-json.ts'
import { withNode } from '../connection.ts'
import { inCell } from '../text.ts'

/** Bound of the lines of one batch; far below the limit of one call. */
const BATCH_CHARACTERS = 1024 * 1024
/** More than the largest value needs in any notation. */
const MAX_LINE_BYTES = 128 * 1024 * 1024
const FIELDS = ['key', 'value', 'ttl']
/** Output is written in chunks of this size, so that the keys are never all in memory. */
const CHUNK_CHARACTERS = 64 * 1024

// --------------------------------------------------------------------------------------------- export

export async function exportKeys(
  cli: Cli,
  prefix: string | undefined,
  { after }: { readonly after?: string | undefined },
): Promise<void> {
  await withNode(cli, async (node) => {
    let count = 0
    let chunk = ''
    for await (const { key, value, ttl } of node.entries({ prefix, after })) {
      chunk += `${escapeLine(JSON.stringify({ key, value: toJson(value), ...(ttl === null ? {} : { ttl }) }))}\n`
      count++
      if (chunk.length < CHUNK_CHARACTERS) continue
      await written(chunk)
      chunk = ''
      cli.progress(`exported ${count}`)
    }
    await written(chunk)
    cli.progress()
    cli.hint(`exported ${count} ${count === 1 ? 'key' : 'keys'}`)
  })
}

/** Waits for a slow reader. */
async function written(text: string): Promise<void> {
  if (text !== '' && !process.stdout.write(text)) await once(process.stdout, 'drain')
}

// --------------------------------------------------------------------------------------------- import

export interface ImportFlags {
  readonly overwrite?: boolean | undefined
  readonly dryRun?: boolean | undefined
}

interface Line {
  readonly put: PutItem
  /** `keys.jsonl: line 4` */
  readonly at: string
  readonly length: number
}

/** Writes or checks one batch. Rejects when the batch is refused; nothing of it is written then. */
type Write = (lines: readonly Line[]) => Promise<void>

export async function importKeys(cli: Cli, file: string, flags: ImportFlags): Promise<void> {
  await withNode(cli, async (node) => {
    const write = writerOf(node, flags)
    const verb = flags.dryRun === true ? 'would import' : 'imported'
    let imported = 0
    try {
      for await (const lines of batchesOf(linesIn(file), node.batch)) {
        await write(lines)
        imported += lines.length
        cli.progress(`${verb} ${imported}`)
      }
    } catch (error) {
      cli.progress()
      throw withCount(error, imported, flags)
    }
    cli.progress()
    if (imported === 0) cli.hint(`${sourceOf(file)} has no keys`)
    const dry = flags.dryRun === true ? { dryRun: true } : {}
    cli.show({ imported, ...dry }, () => `${verb} ${imported} ${imported === 1 ? 'key' : 'keys'}`)
  })
}

function writerOf(node: RemoteStore, { overwrite, dryRun }: ImportFlags): Write {
  const isFree = overwrite === true
  if (dryRun === true) {
    return async (lines) => {
      if (isFree) return
      const found = await node.getMany(lines.map(({ put }) => put.key))
      checkNoneExists(lines, (at) => found[at] !== undefined)
    }
  }
  if (isFree) return async (lines) => void (await node.putMany(lines.map(({ put }) => put)))
  return async (lines) => {
    const request: TxnRequest = {
      compare: lines.map(({ put: { key } }) => ({ key, revision: 0 })),
      success: lines.map(({ put }) => ({ op: 'put', ...put })),
      failure: lines.map(({ put: { key } }) => ({ op: 'get', key })),
    }
    const { succeeded, results } = await node.txn(request)
    if (!succeeded) checkNoneExists(lines, (at) => 'entry' in results[at]! && results[at].entry !== undefined)
  }
}

function checkNoneExists(lines: readonly Line[], isThere: (at: number) => boolean): void {
  const found = lines.find((_, at) => isThere(at))
  if (found === undefined) return
  throw new CliError(
    'CONDITION_FAILED',
    `${found.at}: ${inCell(found.put.key)} exists already`,
    '--overwrite, to replace existing keys',
  )
}

/** Batches are atomic, so exactly this many keys were written, unless the outcome is unknown. */
function withCount(error: unknown, imported: number, { dryRun }: ImportFlags): unknown {
  if (dryRun === true) return error
  const so = `${imported === 0 ? 'no' : imported} ${imported === 1 ? 'key was' : 'keys were'} imported before`
  const withSo = (message: string): string => `${message.replace(/\.$/, '')}; ${so}`
  if (error instanceof CliError)
    return new CliError(error.code, withSo(error.message), error.next, error.exitCode)
  if (!ConcordError.is(error)) return error
  const { code, outcome, retryable, details, cause } = error
  return new ConcordError(code, withSo(error.message), { outcome, retryable, details, cause })
}

/**
 * Each batch fits into one call and has a key only once: a later line with the same key wins, as if put line by line.
 */
async function* batchesOf(lines: AsyncIterable<Line>, most: number): AsyncGenerator<Line[]> {
  let batch: Line[] = []
  let keys = new Set<string>()
  let characters = 0
  for await (const line of lines) {
    const { key } = line.put
    if (batch.length >= most || characters + line.length > BATCH_CHARACTERS || keys.has(key)) {
      if (batch.length > 0) yield batch
      batch = []
      keys = new Set()
      characters = 0
    }
    batch.push(line)
    keys.add(key)
    characters += line.length
  }
  if (batch.length > 0) yield batch
}

async function* linesIn(file: string): AsyncGenerator<Line> {
  let line = 0
  for await (const text of textsIn(file)) {
    line++
    const at = `${sourceOf(file)}: line ${line}`
    if (text.trim() !== '') yield { put: itemOf(text, at), at, length: text.length }
  }
}

/** Splits at CR and LF only: node:readline also splits at U+2028, which JSON strings may contain unescaped. */
async function* textsIn(file: string): AsyncGenerator<string> {
  const input: AsyncIterable<Buffer> = file === '-' ? process.stdin : createReadStream(file)
  try {
    for await (const lines of decodeLines(input, MAX_LINE_BYTES)) {
      const texts = lines.split(/\r\n|[\r\n]/)
      if (lines.endsWith('\n')) texts.pop()
      yield* texts
    }
  } catch (cause) {
    if (cause instanceof UndecodableText || cause instanceof RangeError)
      throw new CliError('USAGE', `${sourceOf(file)}: ${cause.message}`)
    if ((cause as NodeJS.ErrnoException).syscall === undefined) throw cause
    throw new CliError('USAGE', `${sourceOf(file)} cannot be read: ${(cause as Error).message}`)
  }
}

/** For messages. */
const sourceOf = (file: string): string => (file === '-' ? 'stdin' : file)

function itemOf(text: string, at: string): PutItem {
  const wrong = (message: string, code: ErrorCode | 'USAGE' = 'USAGE'): CliError =>
    new CliError(code, `${at}: ${message}`, undefined, EXIT.usage)
  try {
    const found = readJson(text)
    if (typeof found !== 'object' || found === null || Array.isArray(found)) {
      throw wrong('expected an object { key, value, ttl? }')
    }
    const unexpected = Object.keys(found).find((field) => !FIELDS.includes(field))
    if (unexpected !== undefined) {
      const meant = didYouMeanOption(unexpected, FIELDS)
      throw wrong(`unknown field ${JSON.stringify(unexpected)}${meant === '' ? '' : `.${meant}`}`)
    }
    const { key, value, ttl = null } = found as Readonly<Record<string, unknown>>
    if (typeof key !== 'string' || !('value' in found)) {
      throw wrong('expected "key", a string, and "value"')
    }
    if (ttl !== null && (typeof ttl !== 'number' || !(ttl > 0))) {
      throw wrong(`ttl: expected seconds, more than 0.${numberHint(ttl, 'seconds')}`)
    }
    return { key, value: fromJson(value) as Value, ...(ttl === null ? {} : { ttl }) }
  } catch (error) {
    if (!ConcordError.is(error)) throw error
    if (!error.message.startsWith('invalid JSON')) throw wrong(error.message, error.code)
    const isDocument = /^\s*(?:\[|\{\s*$)/.test(text)
    throw wrong(
      `${error.message}${isDocument ? '; each line is expected to hold a whole object { key, value, ttl? }' : ''}`,
    )
  }
}
