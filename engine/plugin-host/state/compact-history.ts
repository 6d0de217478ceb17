/** `ctx.state.compactHistory`: raises the compacted revision through the log, and waits until the members have followed. */
import type { MemberStatus } from '../../../core/api/types.ts'
import { invalidArgument } from '../../../core/base/arguments.ts'
import { isTransient, retry } from '../../helpers/retry.ts'
import { sleep } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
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
import type { Clock, Deadline } from '../../ports.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Admitted } from '../../calls/admission.ts'
import type { CompactHistoryOptions, CompactedHistory } from '../restore/whole-state-types.ts'

/** Longer than a process on PostgreSQL that has died takes to count as silent. */
const TIMEOUT_MS = 30_000
const POLL_MS = { first: 5, most: 500 }

export interface CompactionParts {
  readonly clock: Clock
  readonly log: ReplicatedLog
  /** Checks the caller's rights; undefined for a caller without a token. */
  readonly admit: () => Promise<Admitted> | undefined
}

export async function compactHistory(
  parts: CompactionParts,
  { revision: wanted, actor, signal }: CompactHistoryOptions,
): Promise<CompactedHistory> {
  const { clock, log } = parts
  const deadline = { deadlineMs: clock.monotonicMs() + TIMEOUT_MS, signal }
  await log.readPoint('strong', 0, deadline)
  const newest = log.machine.revision
  const revision = wanted ?? newest
  if (!Number.isSafeInteger(revision) || revision < 0 || revision > newest) {
    const expected = `a revision up to that of the store, ${newest}`
    throw invalidArgument('revision', revision, expected, { prefix: 'compactHistory' })
  }
  // A watch that has seen the last change is up to date, even if it has not been told of the later revisions.
  const through = Math.min(revision, log.changeLog?.lastChange ?? newest)
  checkVersions(await log.memberStates(deadline))
  // Raising the revision again does no harm, so an unknown outcome is retried too.
  const mayRetry = (error: unknown): boolean =>
    isTransient(error) ||
    (ConcordError.is(error) && (error.code === 'RIGHTS_CHANGED' || error.outcome === 'unknown'))
  while (compactedRevision(log.machine) < through)
    await retry(clock, deadline, () => raise(parts, through, actor, deadline), mayRetry)
  return { revision, unreached: await confirm(parts, through, deadline) }
}

/** One attempt. It has no effect if another call has changed the revision meanwhile. */
async function raise(
  { log, admit }: CompactionParts,
  through: number,
  actor: string | undefined,
  deadline: Deadline,
): Promise<void> {
  const admitted = await admit()
  const caller = { actor: actor ?? admitted?.request.actor, rights: admitted?.rights }
  // A store at its memory quota must be able to forget a secret, too.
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

/** Waits for all members that answer, and returns the names of the others. */
async function confirm(
  { clock, log }: CompactionParts,
  through: number,
  deadline: Deadline,
): Promise<string[]> {
  for (let pauseMs = POLL_MS.first; ; pauseMs = Math.min(2 * pauseMs, POLL_MS.most)) {
    await sleep(clock, pauseMs, { signal: deadline.signal, keepAlive: true })
    // With a deadline that has passed, every member would seem not to answer.
    const members = await log.memberStates({ ...deadline, deadlineMs: clock.monotonicMs() + TIMEOUT_MS })
    if (log.isStopped) throw new ConcordError('STOPPED', 'the node has stopped', { outcome: 'unknown' })
    try {
      checkVersions(members)
    } catch (cause) {
      throw new ConcordError('UNSUPPORTED', messageOf(cause), { outcome: 'unknown', cause })
    }
    const late = members.find(({ state }) => state !== null && state.compactedRevision! < through)
    if (late === undefined) return members.filter(({ state }) => state === null).map(({ name }) => name)
    if (clock.monotonicMs() < deadline.deadlineMs) continue
    const text = `compactHistory: the compaction is committed, but ${late.name} has not carried it out within ${TIMEOUT_MS / 1000} s. Call again to wait for it`
    throw new ConcordError('TIMEOUT', text, { retryable: true, details: { member: late.name } })
  }
}

function checkVersions(members: readonly MemberStatus[]): void {
  const old = members.find(({ state }) => state !== null && state.compactedRevision === undefined)
  if (old === undefined) return
  const text = `compactHistory: the version of ${old.name} cannot compact its history, and would still serve it. Update every member, learners too`
  throw new ConcordError('UNSUPPORTED', text, { details: { member: old.name } })
}
