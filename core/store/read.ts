/**
 * Executes reads: authorizes them, waits for the read point that their consistency requires, then reads the keys of
 * this node's machine, all in one tick. If a linearizable read finds a key due, the key is first expired by a
 * change with its own revision; `eventual` reads only hide it.
 */
import type { AccessMonitor, MonitoredStream } from './access-monitor.ts'
import { toEntry } from './results.ts'
import { type Call, refuse } from './call-options.ts'
import type { Admitted, Admission } from './admission.ts'
import type { Access, CallRequest } from '../api/hook-events.ts'
import { checkKey, openStored } from '../codec/index.ts'
import {
  type Budget,
  type RecordView,
  USERS,
  type View,
  collectDue,
  dueAt,
  expiresAt,
  find,
  nextDue,
  openView,
  recordAt,
} from '../machine/index.ts'
import type { ReplicatedLog } from '../node/replicated-log.ts'
import { ConcordError } from '../errors.ts'
import { withCursor } from './hidden-keys.ts'
import { type ViewRevision, noteRevision } from './scan/view-revision.ts'
import { Pace, needsSteps, readInSteps } from './read-steps.ts'
import type { Consistency, Entry, Key } from '../api/types.ts'

/**
 * Number of entries that are copied from a view at once: few at first, for readers that need no more, then twice as many
 * each time. A step ends earlier when its values have this many bytes.
 */
const ENTRIES_STEP = { first: 4, most: 256, bytes: 256 * 1024 } as const

/** Converts a record that exists, at the cluster time of the read. */
export type Answer<R> = (record: RecordView, clusterTime: number, request: CallRequest) => R

export class ReadPath {
  readonly #log: ReplicatedLog
  readonly #admission: Admission
  readonly #iterators: Budget
  readonly #monitor: AccessMonitor

  constructor(log: ReplicatedLog, admission: Admission, iterators: Budget, monitor: AccessMonitor) {
    this.#monitor = monitor
    this.#log = log
    this.#admission = admission
    this.#iterators = iterators
  }

  /**
   * The slot of a key, if a read of this consistency can complete without waiting: -1 when the key is absent.
   * Undefined when the read has to wait, or the key is due.
   */
  slotNow(key: Key, consistency: Consistency): number | undefined {
    if (!this.#log.canReadNow(consistency)) return undefined
    const { users } = this.#log.machine
    const slot = find(users, key)
    if (slot === -1 || expiresAt(users, slot) === 0) return slot
    return dueAt(users, slot, this.#log.clusterTimeNow()) ? undefined : slot
  }

  /** The entry in a slot that `slotNow` has just found, when no plugin taps `read`. */
  entryAt(slot: number): Entry {
    const record = recordAt(this.#log.machine.users, slot)
    return toEntry(record, record.expiresAt === 0 ? 0 : this.#log.clusterTimeNow(), openRecord)
  }

  /** Like `many` for one key, and without waiting if possible. Throws the error that refuses the call. */
  one<R>(operation: string, key: Key, call: Call, answer: Answer<R>): Promise<R | undefined> {
    const admitted = this.#admitted(operation, [readAccess(key)], call)
    const isLate = admitted instanceof Promise || call.minRevision > this.#log.machine.revision
    if (isLate || call.signal?.aborted === true) return this.#first(admitted, key, call, answer)
    const slot = this.slotNow(key, call.consistency)
    if (slot === undefined) return this.#first(admitted, key, call, answer)
    noteRevision(call.options, this.#log.machine.revision)
    if (slot === -1) return ABSENT
    const record = recordAt(this.#log.machine.users, slot)
    const clusterTime = record.expiresAt === 0 ? 0 : this.#log.clusterTimeNow()
    return Promise.resolve(answer(record, clusterTime, admitted.request))
  }

  async #first<R>(
    admitted: Admitted | Promise<Admitted>,
    key: Key,
    call: Call,
    answer: Answer<R>,
  ): Promise<R | undefined> {
    const [result] = await this.#answers(admitted, [key], call, answer)
    return result
  }

  /**
   * All keys in one consistent view, as recent as the consistency requires; `undefined` for absent ones.
   *
   * @throws `BATCH_TOO_LARGE` - the values have too many bytes for one result.
   */
  async many<R>(
    operation: string,
    keys: readonly Key[],
    call: Call,
    answer: Answer<R>,
  ): Promise<(R | undefined)[]> {
    return this.#answers(this.#admitted(operation, keys.map(readAccess), call), keys, call, answer)
  }

  async #answers<R>(
    entering: Admitted | Promise<Admitted>,
    keys: readonly Key[],
    call: Call,
    answer: Answer<R>,
  ): Promise<(R | undefined)[]> {
    const admitted = await entering
    const { clusterTime } = await this.#log.readPoint(call.consistency, call.minRevision, call)
    if (call.consistency !== 'eventual') await this.#expireDue(keys, clusterTime, call)
    const { users, revision } = this.#log.machine
    const isLarge = needsSteps(users, keys)
    noteRevision(call.options, revision)
    let { request } = this.#admission.recheck(admitted)
    if (!isLarge) {
      return keys.map((key) => {
        const record = this.visible(key, clusterTime)
        return record === undefined ? undefined : answer(record, clusterTime, request)
      })
    }
    // The rights of the caller may be revoked meanwhile.
    const resume = (): void => void ({ request } = this.#admission.recheck(admitted))
    return readInSteps(this.#log, keys, call, resume, (record) => {
      const { expiresAt: due } = record
      return due !== 0 && due <= clusterTime ? undefined : answer(record, clusterTime, request)
    })
  }

  /** @param call `prefix` and `after` are among its options. */
  async *entries(call: Call, viewRevision: ViewRevision): AsyncGenerator<Entry, undefined, undefined> {
    const { prefix = '', after } = call.options
    if (typeof prefix !== 'string') refuse('prefix', prefix, 'a string')
    if (after !== undefined) checkKey(after)
    const { admitted, clusterTime } = await this.enterRange(prefix, call)
    let still = this.#admission.recheck(admitted)
    const view = this.#openView(prefix, after, viewRevision)
    const pace = new Pace(this.#log, call)
    const reader = new MonitoredView(view)
    const monitoring = this.#monitor.start(reader, still)
    let cursor = after
    try {
      let step: number = ENTRIES_STEP.first
      let sincePause = 0
      for (;;) {
        reader.throwIfRefused()
        const records = view.next(step, ENTRIES_STEP.bytes)
        if (records === undefined) break
        for (const record of records) {
          // Before each: the reader may be slow, and its rights may be revoked meanwhile.
          reader.throwIfRefused()
          still = this.#admission.recheck(still)
          view.used()
          if (still.request.visible?.(record.key) === false) continue
          cursor = record.key
          if (record.expiresAt === 0 || record.expiresAt > clusterTime)
            yield this.entry(record, clusterTime, still.request)
          if (pace.isOver) await pace.pause()
        }
        sincePause += step
        step = Math.min(step * 2, ENTRIES_STEP.most)
        if (sincePause < ENTRIES_STEP.most) continue
        await pace.pause()
        sincePause = 0
      }
    } catch (error) {
      throw withCursor(error, cursor)
    } finally {
      monitoring.stop()
      view.close()
    }
    return undefined
  }

  /**
   * Separate from the generator, whose frame would otherwise keep the machine in memory as long as the reader keeps
   * the generator.
   */
  #openView(prefix: string, after: string | undefined, viewRevision: ViewRevision): View {
    const { machine } = this.#log
    viewRevision.revision = machine.revision
    return openView(machine, { prefix, after, budget: this.#iterators })
  }

  /**
   * Authorizes a call that reads all keys with a prefix, or those of them that its caller may see, and waits for its read
   * point.
   */
  async enterRange(
    prefix: string,
    call: Call,
  ): Promise<{ readonly admitted: Admitted; readonly clusterTime: number }> {
    const admitted = await this.#admitted('entries', [{ permission: 'read', prefix }], call)
    const { clusterTime } = await this.#log.readPoint(call.consistency, call.minRevision, call)
    if (call.consistency !== 'eventual') await this.#expireAll(clusterTime, call)
    return { admitted, clusterTime }
  }

  /** Authorizes a read of these keys without reading them. Throws, or rejects with, the error that refuses it. */
  authorize(operation: string, keys: readonly Key[], call: Call): Admitted | Promise<Admitted> {
    return this.#admitted(operation, keys.map(readAccess), call)
  }

  /** A read of this node's own state is also authorized by that state. */
  #admitted(operation: string, access: readonly Access[], call: Call): Admitted | Promise<Admitted> {
    return call.consistency === 'eventual'
      ? this.#admission.admit(operation, access, call)
      : this.#admission.enter(this.#log, operation, access, call)
  }

  /** Reads this node's current state. */
  local(key: Key, call: Call): Entry | undefined {
    if (this.#log.isStopped) throw new ConcordError('STOPPED', 'this node has stopped')
    const now = this.#log.clusterTimeNow()
    const { request } = this.#admission.admit('get', [readAccess(key)], call)
    const record = this.visible(key, now)
    return record === undefined ? undefined : this.entry(record, now, request)
  }

  visible(key: Key, clusterTime: number): RecordView | undefined {
    const { users } = this.#log.machine
    const slot = find(users, key)
    if (slot === -1 || dueAt(users, slot, clusterTime)) return undefined
    return recordAt(users, slot)
  }

  entry(record: RecordView, clusterTime: number, request: CallRequest): Entry {
    return toEntry(record, clusterTime, (found) => this.#admission.outgoing(found, request))
  }

  /** An entry in the result of a command, at the cluster time of the machine. */
  entryNow(record: RecordView, request: CallRequest): Entry {
    return this.entry(record, this.#log.machine.clusterTime, request)
  }

  /**
   * A key may have been written again while its expiry was awaited, and be due again. It is not hidden before that
   * expiry is in the log: a later leader, whose time may be a little behind, would show it again.
   */
  async #expireDue(keys: readonly Key[], clusterTime: number, call: Call): Promise<void> {
    for (;;) {
      const due = this.#dueAt(keys, clusterTime)
      if (due.length === 0) return
      await this.#expire(due, call)
    }
  }

  /** Expires all due keys before an iterator starts, which would only hide them. */
  async #expireAll(clusterTime: number, call: Call): Promise<void> {
    for (;;) {
      // A restore, or a snapshot of the leader, may have replaced the machine in the meantime.
      const { machine } = this.#log
      if (nextDue(machine) > clusterTime) return
      await this.#expire(collectDue(machine, clusterTime, machine.settings.batch), call)
    }
  }

  /** Expires due keys. If that fails with an unknown outcome, the read still has the outcome `not-applied`. */
  async #expire(due: readonly { readonly space: number; readonly key: Key }[], call: Call): Promise<void> {
    if (due.length === 0) return
    try {
      await this.#log.expireDue(due, call)
    } catch (error) {
      if (!ConcordError.is(error) || error.outcome === 'not-applied') throw error
      const { code, message, details } = error
      throw new ConcordError(code, `a key is due, and its expiry is not confirmed: ${message}`, {
        outcome: 'not-applied',
        retryable: true,
        cause: error,
        details,
      })
    }
  }

  #dueAt(keys: readonly Key[], clusterTime: number): { space: number; key: Key }[] {
    const { users } = this.#log.machine
    const due = keys.filter((key) => {
      const slot = find(users, key)
      return slot !== -1 && dueAt(users, slot, clusterTime)
    })
    return [...new Set(due)].map((key) => ({ space: USERS, key }))
  }
}

/** Releases the view of an iterator whose caller is refused, and keeps the error for its next read. */
class MonitoredView implements MonitoredStream {
  readonly #view: View
  #refusal: unknown

  constructor(view: View) {
    this.#view = view
  }

  end(error: unknown): void {
    this.#refusal = error
    this.#view.close()
  }

  throwIfRefused(): void {
    if (this.#refusal !== undefined) throw this.#refusal as Error
  }
}

const ABSENT = Promise.resolve(undefined)

const openRecord = ({ value }: RecordView): unknown => openStored(value)

export const readAccess = (key: Key): Access => ({ permission: 'read', key })
