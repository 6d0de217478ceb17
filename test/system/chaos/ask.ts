/** The calls of the workload. This file loads nothing of Concord, so it also serves an application on a built version. */
import type { Entry, Store } from '../../../runtime/index.ts'
import { type Answer, type Call, type Seen, heldOf, valueOf } from './history.ts'

export const PATIENCE = { timeoutMs: 2000 }

/** Performs any call of the workload on a store. */
export async function ask(
  store: Store,
  call: Call,
  patience: { readonly timeoutMs?: number } = PATIENCE,
): Promise<Answer> {
  switch (call.kind) {
    case 'get': {
      const { key, level } = call
      const entry = await store.getEntry(key, { consistency: level, ...patience })
      return { kind: 'get', seen: seenOf(entry) }
    }
    case 'getMany': {
      const values = await store.getMany(call.keys, { consistency: call.level, ...patience })
      return { kind: 'getMany', values: values.map((value) => (value === undefined ? null : heldOf(value))) }
    }
    case 'moment': {
      const success = call.keys.map((key) => ({ op: 'get', key }) as const)
      const { revision, results } = await store.txn({ compare: [], success }, patience)
      const seen = results.map((result) => seenOf('entry' in result ? result.entry : undefined))
      return { kind: 'moment', revision, seen }
    }
    case 'put':
      return { kind: 'put', ...(await store.put(call.key, valueOf(call.value), patience)) }
    case 'putIf': {
      const { key, value, revision } = call
      const condition = revision === 0 ? ({ ifAbsent: true } as const) : { ifRevision: revision }
      const result = await store.putIf(key, valueOf(value), { ...condition, ...patience })
      if (result.ok) return { kind: 'putIf', ...result }
      return { kind: 'putIf', ok: false, reason: result.reason, seen: seenOf(result.current) }
    }
    case 'delete': {
      const { key, requestId } = call
      return { kind: 'delete', ...(await store.delete(key, { requestId, ...patience })) }
    }
    case 'putMany': {
      const items = call.items.map(({ key, value }) => ({ key, value: valueOf(value) }))
      const results = await store.putMany(items, patience)
      return { kind: 'putMany', revisions: results.map(({ revision }) => revision) }
    }
    case 'increment': {
      const { key, requestId } = call
      const result = await store.increment(key, { requestId, ...patience })
      return { kind: 'increment', value: result.value, revision: result.revision }
    }
  }
}

function seenOf(entry: Entry | undefined): Seen | null {
  if (entry === undefined) return null
  const { value, revision, createRevision, version } = entry
  return { value: heldOf(value), revision, createRevision, version }
}
