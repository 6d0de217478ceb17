/**
 * What the events of a log entry report about its commands. Reads only as much of each command as that needs, and finds
 * everything in one pass: the events ask when the entry is on disk, when it is committed and when it is applied.
 */
import { MalformedError, Reader } from '../../codec/bytes.ts'
import { FLAG, FLAGS_AT, KIND, KIND_AT } from './command.ts'
import { isForwardMark } from './forward-mark.ts'

const NAMES = new Map<number, string>(Object.entries(KIND).map(([name, kind]) => [kind, name]))

interface Contents {
  readonly kinds: ReadonlyMap<string, number>
  readonly traces: readonly string[]
}

/** By the data of the entry. */
const contentsCache = new WeakMap<Uint8Array, Contents>()

/** Number of commands of each kind in an entry, without the mark of a forwarded one. */
export const kindsIn = (data: Uint8Array): ReadonlyMap<string, number> => contentsOf(data).kinds

/** The traces that the commands of an entry contain, in order, without duplicates. */
export const tracesIn = (data: Uint8Array): readonly string[] => contentsOf(data).traces

/** Like `tracesIn`, for several entries, without duplicates. */
export const tracesInAll = (datas: readonly Uint8Array[]): readonly string[] => [
  ...new Set(datas.flatMap((data) => tracesIn(data))),
]

function contentsOf(data: Uint8Array): Contents {
  let contents = contentsCache.get(data)
  if (contents === undefined) contentsCache.set(data, (contents = examine(data)))
  return contents
}

function examine(data: Uint8Array): Contents {
  const counts = new Uint32Array(NAMES.size + 1)
  const traces = new Set<string>()
  const reader = new Reader(data)
  try {
    while (reader.remaining > 0) {
      const bytes = reader.varint()
      const from = reader.skip(bytes)
      if (!isForwardMark(data, from, bytes)) counts[data[from + KIND_AT]!]!++
      if ((data[from + FLAGS_AT]! & FLAG.trace) !== 0) traces.add(traceIn(data, from, from + bytes))
    }
  } catch (error) {
    // A malformed entry is reported when it is applied.
    if (!(error instanceof MalformedError)) throw error
  }
  const kinds = new Map<string, number>()
  for (const [kind, name] of NAMES) if (counts[kind]! > 0) kinds.set(name, counts[kind]!)
  return { kinds, traces: [...traces] }
}

/** The trace of a command that has one. */
function traceIn(data: Uint8Array, from: number, to: number): string {
  const flags = data[from + FLAGS_AT]!
  const header = new Reader(data, Math.min(from + FLAGS_AT + 1, to), to)
  header.varint()
  if ((flags & FLAG.actor) !== 0) header.skip(header.varint())
  if ((flags & FLAG.requestId) !== 0) header.skip(header.varint())
  return header.utf8()
}
