/**
 * Implements `ctx.state.compactHistory`, which makes every member of the cluster forget old changes. Members keep a
 * history of changes, from which watches read. So a secret that was written by mistake stays readable in that history,
 * even after its key has been deleted.
 *
 * Each change has a revision, which is the value of a counter that rises as the store changes. The "compacted revision"
 * is a number in the replicated state. A member that applies a new compacted revision, say 500, deletes its history up
 * to and including revision 500.
 *
 * A call writes the new compacted revision through the replicated log (`raise`). It then polls the members until all
 * that answer report that they have compacted (`confirm`).
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { isTransient, retry } from '../../helpers/retry.ts'
import { sleep } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import {
  COMPACTED_KEY,
  HISTORY_SPACE,
  USERS,
  compactedRevision,
  encodeSpace,
  encodeTxn,
  findRecord,
  pluginSpace,
} from '../../../core/machine/index.ts'
import { enablePermissionKeys, mustEnablePermissionKeys } from '../../calls/write/apply-version.ts'
import type { Clock, Deadline } from '../../ports.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Admitted } from '../../calls/access/admission.ts'
import type { CompactHistoryOptions, CompactedHistory } from '../restore/whole-state-types.ts'

/**
 * The time limit of a call. When the store runs on PostgreSQL, a process that has died still counts as answering until
 * its last heartbeat is 12 s old. The limit is longer than that, so that such a process does not make the call time
 * out.
 */
const TIMEOUT_MS = 30_000
/** The pause before each poll of the members doubles from `first` up to `most`. */
const POLL_MS = { first: 5, most: 500 }

export interface CompactionParts {
  readonly clock: Clock
  readonly log: ReplicatedLog
  /** Checks the caller's permissions; undefined for a caller without a token. */
  readonly admit: () => Promise<Admitted> | undefined
}

export async function compactHistory(
  parts: CompactionParts,
  { revision: wanted, actor, signal }: CompactHistoryOptions,
): Promise<CompactedHistory> {
  const { clock, log } = parts
  const deadline = { deadlineMs: clock.monotonicMs() + TIMEOUT_MS, signal }
  // Wait until this node's copy of the state (`log.machine`) is current.
  await log.readPoint('strong', 0, deadline)
  const newest = log.machine.revision
  const revision = wanted ?? newest
  if (!Number.isSafeInteger(revision) || revision < 0 || revision > newest) {
    const expected = `a revision up to that of the store, ${newest}`
    throw invalidArgument('revision', revision, expected, { prefix: 'compactHistory' })
  }
  // Compact no further than the last change to the application's keys. Suppose that this change has revision 90, and
  // the store is at 100. A watch that has seen 90 is up to date. But if the history were compacted through 100, the
  // watch would seem to have missed the revisions 91 to 100.
  const through = Math.min(revision, log.changeLog?.head.lastChange ?? newest)
  // Raising the revision twice does no harm, so an attempt with an unknown outcome is retried too. `RIGHTS_CHANGED`
  // means that permissions changed after the caller was checked, and the next attempt checks the caller again.
  const mayRetry = (error: unknown): boolean =>
    isTransient(error) ||
    (ConcordError.is(error) && (error.code === 'RIGHTS_CHANGED' || error.outcome === 'unknown'))
  while (compactedRevision(log.machine) < through)
    await retry(clock, deadline, () => raise(parts, through, actor, deadline), mayRetry)
  return { revision, unreached: await confirm(parts, through, deadline) }
}

/**
 * Makes one attempt to set the compacted revision to `through`. The number is stored under one key in `HISTORY_SPACE`,
 * an internal set of keys that is created on first use. The write is conditional, so that it cannot lower a number that
 * another call has written meanwhile. If the condition fails, the loop in `compactHistory` tries again if necessary.
 */
async function raise(
  { log, admit }: CompactionParts,
  through: number,
  actor: string | undefined,
  deadline: Deadline,
): Promise<void> {
  const admitted = await admit()
  if (mustEnablePermissionKeys(log, admitted?.permissions)) await enablePermissionKeys(log, deadline)
  const caller = { actor: actor ?? admitted?.request.actor, permissions: admitted?.permissions }
  // `freesMemory` exempts the writes from the memory quota. A full store must be able to forget a secret, too.
  const call = { ...deadline, freesMemory: true }
  if (!log.machine.spaceIds.has(HISTORY_SPACE))
    await log.propose((writer) => encodeSpace(writer, { ...caller, space: USERS }, HISTORY_SPACE), call)
  if (compactedRevision(log.machine) >= through) return
  const space = pluginSpace(log.machine, HISTORY_SPACE)!
  const key = COMPACTED_KEY
  const compares = [{ key, revision: findRecord(space, key)?.revision ?? 0 }]
  const txn = { compares, success: [{ op: 'put', key, value: through } as const], failure: [] }
  const { valueBytes } = log.machine.settings
  await log.propose((writer) => encodeTxn(writer, { ...caller, space: space.id }, txn, valueBytes), call)
}

/**
 * Waits until every member that answers has compacted its history through this revision. Returns the names of the
 * members that do not answer, whose `state` is null. They compact when they catch up.
 */
async function confirm(
  { clock, log }: CompactionParts,
  through: number,
  deadline: Deadline,
): Promise<string[]> {
  for (let pauseMs = POLL_MS.first; ; pauseMs = Math.min(2 * pauseMs, POLL_MS.most)) {
    await sleep(clock, pauseMs, { signal: deadline.signal, keepAlive: true })
    // Give each poll a fresh deadline. If the call's deadline had passed, no member would seem to answer, and the call
    // would wrongly succeed.
    const members = await log.memberStates({ ...deadline, deadlineMs: clock.monotonicMs() + TIMEOUT_MS })
    if (log.isStopped) throw new ConcordError('STOPPED', 'the node has stopped', { outcome: 'unknown' })
    const late = members.find(({ state }) => state !== null && (state.compactedRevision ?? 0) < through)
    if (late === undefined) return members.filter(({ state }) => state === null).map(({ name }) => name)
    if (clock.monotonicMs() < deadline.deadlineMs) continue
    const text = `compactHistory: the compaction is committed, but ${late.name} has not carried it out within ${TIMEOUT_MS / 1000} s. Call again to wait for it`
    throw new ConcordError('TIMEOUT', text, { retryable: true, details: { member: late.name } })
  }
}
