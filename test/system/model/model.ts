/** What the store must do, as a `Map` and a list of its changes. It shares no code with the store. */
import type { Guard, TxnOperation } from '../../../runtime/index.ts'
import { ANY_TIME, between, rejected } from './expected.ts'

/** The model knows only the keys with this prefix. Calls that it does not follow use other keys. */
export const PREFIX = 'm/'
/** Written after each step. */
export const FENCE = `${PREFIX}step`
/** Seconds. Every TTL and window is a multiple of it, so nothing ends during a test. */
export const DAY = 86_400

export interface Stored {
  readonly key: string
  readonly value: unknown
  readonly revision: number
  readonly createRevision: number
  readonly version: number
  /** Seconds, as they were set. */
  readonly ttl: number | null
}

/** A deletion has the fields of the deleted key, and its own revision. */
export interface Change extends Stored {
  readonly type: 'put' | 'touch' | 'delete'
  readonly before: Stored | undefined
  readonly requestId: string | undefined
  readonly actor: string | undefined
}

export interface Write {
  readonly requestId?: string | undefined
  readonly guard?: Guard
}

export const compareKeys = (a: string, b: string): number => Buffer.compare(Buffer.from(a), Buffer.from(b))

export const ttlLeft = (ttl: number | null): unknown =>
  ttl === null ? null : between(ttl - DAY / 4, ttl + DAY / 4)

export const entryOf = (stored: Stored | undefined): object | undefined =>
  stored && { ...stored, ttl: ttlLeft(stored.ttl) }

/** The changes as a watch delivers them. */
export function batchesOf(changes: readonly Change[], hasPrevious: boolean): object[] {
  return [...Map.groupBy(changes, ({ revision }) => revision)].map(([revision, batch]) => ({
    revision,
    clusterTime: ANY_TIME,
    wallTime: ANY_TIME,
    changes: batch.map(({ value, ttl, before, requestId, actor, ...rest }) => ({
      ...rest,
      ...(rest.type !== 'delete' && { value, ttl: ttlLeft(ttl) }),
      ...(hasPrevious && before !== undefined && { previous: before.value }),
      ...(requestId !== undefined && { requestId }),
      ...(actor !== undefined && { actor }),
    })),
  }))
}

/** The sum in the type of `current`, or the reason why there is none. `by` is a whole number. */
export function sumOf(current: unknown, by: number | bigint): number | bigint | 'not-a-number' | 'overflow' {
  if (current === undefined) return by
  if (typeof current === 'bigint') return current + BigInt(by)
  if (typeof current !== 'number') return 'not-a-number'
  const sum = current + Number(by)
  return Number.isSafeInteger(sum) ? sum : 'overflow'
}

export class Model {
  keys = new Map<string, Stored>()
  changes: Change[] = []
  /** Units that are used, by the key of a rate limit and its algorithm. */
  counters = new Map<string, number>()
  /** The history up to this revision is deleted. */
  compacted = 0
  /** Of the last change. */
  revision = 0
  /**
   * The revisions of the next changes, as the store has reported them. The model cannot count them, because plugins use
   * revisions, too.
   */
  upcoming: readonly number[] = []
  /** Who makes the changes, if auth is on. */
  actor: string | undefined
  /** First results, by request id. */
  #requests = new Map<string, unknown>()
  #requestId: string | undefined
  #effects = 0

  clone(): Model {
    const { keys, changes, counters } = this
    const copy = Object.assign(new Model(), this)
    Object.assign(copy, { keys: new Map(keys), changes: [...changes], counters: new Map(counters) })
    copy.#requests = new Map(this.#requests)
    return copy
  }

  /** The revision of the store, until the next change. */
  get storeRevision(): unknown {
    return between(this.revision, (this.upcoming[0] ?? Infinity) - 1)
  }

  /** 0 for an absent key. */
  revisionOf(key: string): number {
    return this.keys.get(key)?.revision ?? 0
  }

  list(prefix: string): Stored[] {
    const found = [...this.keys.values()].filter(({ key }) => key.startsWith(prefix))
    return found.sort((a, b) => compareKeys(a.key, b.key))
  }

  /** @param used undefined removes the counter. */
  count(counter: string, used: number | undefined): void {
    if (used === undefined) this.counters.delete(counter)
    else this.counters.set(counter, used)
    this.#effects++
  }

  /** The result of `run`, unless an earlier attempt has had an effect, or the guard does not hold. */
  write({ requestId, guard }: Write, run: () => unknown): unknown {
    if (requestId !== undefined && this.#requests.has(requestId)) return this.#requests.get(requestId)
    if (guard !== undefined && this.keys.get(guard.key)?.createRevision !== guard.createRevision)
      return rejected('GUARD_FAILED')
    const effects = this.#effects
    this.#requestId = requestId
    const result = run()
    this.#requestId = undefined
    if (requestId !== undefined && this.#effects > effects) this.#requests.set(requestId, result)
    return result
  }

  /** Applies operations as one change, and returns their results. */
  commit(operations: readonly TxnOperation[]): object[] {
    const [revision = NaN, ...later] = this.upcoming
    const change = (type: Change['type'], key: string, value: unknown, ttl: number | null): void => {
      const before = this.keys.get(key)
      const version = (before?.version ?? 0) + (type === 'delete' ? 0 : 1)
      const stored = {
        key,
        value,
        revision,
        createRevision: before?.createRevision ?? revision,
        version,
        ttl,
      }
      if (type === 'delete') this.keys.delete(key)
      else this.keys.set(key, stored)
      this.changes.push({ ...stored, type, before, requestId: this.#requestId, actor: this.actor })
      this.revision = revision
      this.upcoming = later
      this.#effects++
    }
    return operations.map((operation) => {
      const { key } = operation
      const stored = this.keys.get(key)
      switch (operation.op) {
        case 'get':
          return { entry: entryOf(stored) }
        case 'put':
          change('put', key, operation.value, operation.ttl ?? null)
          return { revision }
        case 'delete':
          if (stored === undefined) return { deleted: false, revision: this.storeRevision }
          change('delete', key, undefined, null)
          return { deleted: true, revision }
        case 'touch':
          if (stored === undefined) return { touched: false, revision: this.storeRevision }
          change('touch', key, stored.value, operation.ttl)
          return { touched: true, revision }
        case 'increment': {
          const value = sumOf(stored?.value, operation.by ?? 1)
          if (typeof value === 'string') return { ok: false, reason: value, current: stored?.value }
          change('put', key, value, stored === undefined ? (operation.ttl ?? null) : stored.ttl)
          return { ok: true, value, revision }
        }
      }
    })
  }

  /** The result of `putIf` or `deleteIf` with a condition on the revision. */
  commitIf(operation: TxnOperation, ifRevision: number, reason = 'changed'): object {
    const stored = this.keys.get(operation.key)
    if (this.revisionOf(operation.key) !== ifRevision)
      return stored ? { ok: false, reason, current: entryOf(stored) } : { ok: false, reason: 'absent' }
    const [result] = this.commit([operation]) as [{ readonly revision: unknown }]
    return { ok: true, revision: result.revision }
  }
}
