/** The operation `history`: one page of the changes of a key. */
import {
  type ChangeBatch,
  type Consistency,
  type JsonSchema,
  type Key,
  operation,
  type OperationCall,
  type Revision,
  isFromReadTap,
} from '../../../core/plugin.ts'
import { ttlAt } from '../selected-reading.ts'
import { type EventStream, watchingOf } from '../service.ts'
import { historyText } from './text.ts'
import type { History, HistoryChange } from './types.ts'

/** A page takes no further change when its values have this size. */
export const PAGE_BYTES = 4 * 1024 * 1024
/** One call searches this much of the change log, twice the default retention, so that it ends before its deadline. */
const SEARCHED_BYTES = 128 * 1024 * 1024

const revisionSchema = { type: 'integer', minimum: 0 } as const

const result: JsonSchema = {
  type: 'object',
  required: ['changes', 'current', 'next', 'oldest'],
  properties: {
    changes: {
      type: 'array',
      description: 'Newest first, one for each revision.',
      items: {
        type: 'object',
        required: ['type', 'revision', 'time', 'version'],
        properties: {
          type: { type: 'string', enum: ['put', 'touch', 'delete', 'expire'] },
          revision: revisionSchema,
          time: { type: 'number', description: 'Milliseconds since 1970 UTC.' },
          version: { type: 'integer' },
          value: { description: 'Absent if the key was deleted or has expired.' },
          ttl: { type: ['number', 'null'], description: 'Seconds that the key had left at that time.' },
          actor: { type: 'string' },
          requestId: { type: 'string' },
          trace: { type: 'string' },
        },
      },
    },
    current: { ...revisionSchema, description: 'The revision of the key now; 0 if it is absent.' },
    next: { type: ['integer', 'null'], description: '`before` for the next page; null on the last.' },
    oldest: { ...revisionSchema, description: 'The changes after this revision are kept.' },
    earliest: {
      type: 'object',
      description: 'On the last page: the value that the key had where retention ends.',
      properties: { revision: revisionSchema, value: {} },
    },
  },
}

export const history = operation({
  summary: 'the kept changes of a key, newest first',
  input: {
    key: { type: 'string', description: 'the key; it need not exist any more' },
    limit: {
      type: 'integer',
      minimum: 1,
      maximum: 1000,
      default: 20,
      description: 'at most this many changes',
    },
    before: { type: 'integer', minimum: 1, optional: true, description: 'only changes before this revision' },
  },
  access: ({ key }) => [{ permission: 'read', key }],
  effect: 'read',
  isFallback: true,
  result,
  route: { examples: [{ summary: 'The last changes of a key', query: { key: 'app/colour' } }] },
  verb: { text: historyText },
  run: (call: OperationCall<EventStream>, { key, limit, before = Infinity }) =>
    pageOf(call, key, limit, before),
})

async function pageOf(
  call: OperationCall<EventStream>,
  key: Key,
  limit: number,
  before: Revision,
): Promise<History> {
  const { changes: log, keyHistory } = watchingOf(call.service)
  // Also brings this node as far up to date as the consistency of the call requires.
  const current = await revisionOf(call, key)
  const through = Math.min(before - 1, current ?? log.range.newest)
  const { memory } = call
  const changes: HistoryChange[] = []
  let bytes = 0
  // An old value that a `read` tap refuses, as after the rotation of a key, must not hide the newer changes.
  const unlessRefused = <T>(read: () => T): T | undefined => {
    try {
      return read()
    } catch (error) {
      if (changes.length > 0 && isFromReadTap(error) && !error.retryable) return undefined
      throw error
    }
  }
  const visit = (batch: ChangeBatch): boolean => {
    if (changes.length === limit || bytes >= PAGE_BYTES) return false
    const change = unlessRefused(() => keptChangeOf(call, batch))
    if (change === undefined) return false
    bytes += batch.changes.at(-1)!.uncompressedValueBytes
    changes.push(change)
    return true
  }
  const { signal } = call
  const { next, cutOff, missingThrough, restoredAt } = await keyHistory.walk({
    key,
    through,
    signal,
    maxBytes: SEARCHED_BYTES,
    room: () => memory.wait(PAGE_BYTES),
    visit,
  })
  const page = {
    changes,
    current: current ?? 0,
    next,
    oldest: missingThrough ?? restoredAt ?? log.range.oldest,
  }
  if (cutOff !== undefined) {
    const { previousRevision: revision, previous: value } = cutOff
    const earliest = unlessRefused(() => ({
      revision,
      value: memory.keep(call.afterReadHooks({ key, revision, value }), cutOff.uncompressedPreviousBytes),
    }))
    return earliest === undefined ? page : { ...page, earliest }
  }
  if (next !== null || changes.length > 0 || current !== through) return page
  const entry = await call.store.getEntry(key, { consistency: 'eventual', ...memory.options })
  // The key has changed during the search, and that change has the value as its `previous`.
  if (entry?.revision !== current) return pageOf(call, key, limit, before)
  return { ...page, earliest: { revision: current, value: entry.value } }
}

/** Drops the value: thousands of calls may wait for their search, and each would hold a copy. */
export async function revisionOf(
  { store, memory }: Pick<OperationCall, 'store' | 'memory'>,
  key: Key,
  consistency?: Consistency,
): Promise<Revision | undefined> {
  const before = memory.bytes
  try {
    return (await store.getEntry(key, { ...(consistency && { consistency }), ...memory.options }))?.revision
  } catch (error) {
    // A value that a `read` tap refuses can still be reverted, and the history before it can be read.
    if (!isFromReadTap(error)) throw error
    return error.details.revision
  } finally {
    memory.hold(before - memory.bytes)
  }
}

/**
 * Its value is counted, and in the form that `call.memory` keeps.
 *
 * @param batch the changes of one key.
 */
export function keptChangeOf(
  call: Pick<OperationCall, 'afterReadHooks' | 'memory'>,
  { changes, revision, clusterTime, wallTime }: ChangeBatch,
): HistoryChange {
  const last = changes.at(-1)!
  const { type, version, expiresAt, actor, requestId, trace } = last
  const hasValue = type === 'put' || type === 'touch'
  return {
    type,
    revision,
    time: wallTime,
    version,
    ...(hasValue && {
      value: call.memory.keep(call.afterReadHooks(last), last.uncompressedValueBytes),
      ttl: ttlAt(clusterTime, expiresAt),
    }),
    ...(actor !== undefined && { actor }),
    ...(requestId !== undefined && { requestId }),
    ...(trace !== undefined && { trace }),
  }
}
