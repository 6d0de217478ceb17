/**
 * Reads a range of keys from this node's copy of the data, for `db.entries`. The entries come from a view, a snapshot
 * that later writes do not change, so the caller may take its time.
 *
 * A long range must not harm the node. So the read pauses regularly to let the event loop run, waits for room in the
 * node's memory budget for reads, and ends if the caller loses its permissions.
 */
import type { CallRequest } from '../../../core/api/hook-events.ts'
import type { KeyRange } from '../../../core/api/operations.ts'
import type { Entry } from '../../../core/api/types.ts'
import { TimeSlice } from '../../../core/base/time.ts'
import { checkKey, storedBytes, uncompressedBytes } from '../../../core/codec/index.ts'
import { type RecordView, type View, openView } from '../../../core/machine/index.ts'
import type { MonitoredStream } from '../access/access-monitor.ts'
import type { Admission, Admitted } from '../access/admission.ts'
import { type Call, invalidOption, throwIfAborted } from '../options/call-options.ts'
import { readPointOf } from '../access/deferred-check.ts'
import { expireRange, isRecordDue } from './due-keys.ts'
import { withCursor } from '../access/hidden-keys.ts'
import type { Backend } from '../backend.ts'
import { admitRead, entryOf } from './read.ts'
import { memoryIn } from '../../node/read-memory.ts'
import { STEP_MS } from './read-steps.ts'
import { toEntry } from './results.ts'
import type { ViewRevision } from './view-revision.ts'

/**
 * How many entries `readEntries` copies from its view in one step. The first step is small, because many readers need
 * only a few entries. Each further step is twice as large, up to `most`. A step ends early when its values reach
 * `bytes`.
 */
const ENTRIES_STEP = { first: 4, most: 256, bytes: 256 * 1024 } as const

/**
 * Prepares the read of a range: authorizes it, waits for its read point, and expires its due keys (the steps 1 to 3 in
 * read.ts). A caller may be admitted for only some keys with the prefix. The request's `visible` then
 * tells which.
 */
export async function admitRange(
  backend: Backend,
  range: KeyRange,
  call: Call,
): Promise<{ readonly admitted: Admitted; readonly clusterTime: number }> {
  const { prefix = '', limit = Infinity } = range
  const admitted = await admitRead(backend, 'entries', [{ permission: 'read', prefix }], call)
  const { clusterTime } = await readPointOf(backend.log, call)
  if (call.consistency !== 'eventual' && limit > 0) await expireRange(backend, range, clusterTime, call)
  return { admitted, clusterTime }
}

/**
 * Yields the entries in key order. The options `prefix`, `after` and `keysOnly` come from `call`.
 *
 * The call's `ReadMemory`, if it has one, counts two things:
 * - the stored values of the present step, until the step's last entry has been used;
 * - the present entry, until the caller asks for the next one.
 *
 * If the read ends early, the owner of the `ReadMemory` releases both, by closing it.
 *
 * @param viewRevision receives the revision of the view.
 */
export async function* readEntries(
  backend: Backend,
  call: Call,
  viewRevision: ViewRevision,
): AsyncGenerator<Entry, undefined, undefined> {
  const { clock, admission, monitor } = backend
  const { prefix = '', after, keysOnly = false } = call.options
  if (typeof keysOnly !== 'boolean') throw invalidOption('keysOnly', keysOnly, 'true or false')
  if (typeof prefix !== 'string') throw invalidOption('prefix', prefix, 'a string')
  if (after !== undefined) checkKey(after)
  const patienceMs = call.deadlineMs - clock.monotonicMs()
  const { admitted, clusterTime } = await admitRange(backend, { prefix, after }, call)
  const rechecked = admission.recheck(admitted)
  // Do not keep the machine in a variable here. A restore may replace it, and the variable would keep the old machine
  // in memory for as long as the reader keeps this generator.
  viewRevision.revision = backend.log.machine.revision
  const view = openView(backend.log.machine, { prefix, after, budget: backend.iterators })
  const slice = new TimeSlice(clock, STEP_MS)
  const pause = (): Promise<void> => slice.nextOfJob().then(() => throwIfAborted(call))
  const reader = new AuthorizedReader(view, admission, rechecked)
  const monitoring = monitor.start(reader, rechecked)
  const memory = memoryIn(call.options)
  if (memory?.isReadInPages === true) view.markReadInPages()
  let lastVisibleKey = after
  try {
    for (let size: number = ENTRIES_STEP.first; ; size = Math.min(size * 2, ENTRIES_STEP.most)) {
      const records = reader.nextStep(size)
      if (records === undefined) return undefined
      const releaseStep = memory?.holdUntilReleased(bytesOfValues(records))
      for (const record of records) {
        const bytes = memory === undefined || keysOnly ? 0 : uncompressedBytes(record.value)
        if (memory?.hasRoom(bytes) === false)
          await memory.wait(bytes, { deadlineMs: clock.monotonicMs() + patienceMs, signal: call.signal })
        const request = reader.authorizeRecord()
        if (request.visible?.(record.key) === false) continue
        lastVisibleKey = record.key
        if (!isRecordDue(record, clusterTime)) {
          // `entryOf` adds the value to the memory. A `read` hook may change its size, so that is measured.
          const bytesBefore = memory?.bytes ?? 0
          const entry = keysOnly
            ? toEntry(record, clusterTime, null)
            : entryOf(backend, record, clusterTime, request)
          const entryBytes = (memory?.bytes ?? 0) - bytesBefore
          yield entry
          memory?.hold(-entryBytes)
        }
        if (slice.isOver) await pause()
      }
      releaseStep?.()
      if (size === ENTRIES_STEP.most) await pause()
    }
  } catch (error) {
    throw withCursor(error, lastVisibleKey)
  } finally {
    monitoring.stop()
    view.close()
  }
}

/** Reads a view for as long as the caller has its permissions, which may be revoked while a slow caller iterates. */
class AuthorizedReader implements MonitoredStream {
  readonly #view: View
  readonly #admission: Admission
  #admitted: Admitted
  #refusal: unknown

  constructor(view: View, admission: Admission, admitted: Admitted) {
    this.#view = view
    this.#admission = admission
    this.#admitted = admitted
  }

  /** Returns up to `size` further records, or undefined at the end of the range. */
  nextStep(size: number): readonly RecordView[] | undefined {
    this.#throwIfRefused()
    return this.#view.next(size, ENTRIES_STEP.bytes)
  }

  /** Checks the permissions again before a record is used. The returned request tells which keys are visible. */
  authorizeRecord(): CallRequest {
    this.#throwIfRefused()
    this.#admitted = this.#admission.recheck(this.#admitted)
    this.#view.used()
    return this.#admitted.request
  }

  /** Called by the `AccessMonitor`. The view is released at once, and the error is thrown at the next read. */
  end(error: unknown): void {
    this.#refusal = error
    this.#view.close()
  }

  #throwIfRefused(): void {
    if (this.#refusal !== undefined) throw this.#refusal as Error
  }
}

const bytesOfValues = (records: readonly RecordView[]): number =>
  records.reduce((sum, { value }) => sum + storedBytes(value), 0)
