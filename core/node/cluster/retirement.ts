/**
 * After a slice is retired, the log still has its commands, which a node can only apply with the plugin. So every
 * member takes a snapshot when it applies the retirement (snapshots/snapshots.ts), and the caller waits for these here.
 */
import { retry } from '../../base/retry.ts'
import type { Machine } from '../../machine/index.ts'
import type { Clock } from '../../ports.ts'
import type { Index } from '../../raft/index.ts'
import type { Objection } from './support-check.ts'
import type { CallDeadline } from '../replicated-log.ts'

/** The share of the call's remaining time that is spent waiting: the result must reach the caller before its deadline. */
const WAITING_SHARE = 0.8

/** Why a node still needs the slices that were retired up to `index`; empty when it does not. */
export function objectionToRetirement(
  { appliedIndex, retiredIndex }: Machine,
  snapshotIndex: Index,
  index: Index,
): string {
  if (appliedIndex < index) return 'it has not applied the retirement yet'
  return snapshotIndex < retiredIndex ? 'its snapshot is not complete yet' : ''
}

/**
 * Waits until no member objects, except those that do not answer. Never rejects.
 *
 * @param ask returns the objections of all members, including this node.
 * @returns the names of the members that may still need a retired slice.
 */
export async function pendingMembers(
  clock: Clock,
  { deadlineMs, signal }: CallDeadline,
  ask: (deadline: CallDeadline) => Promise<readonly Objection[]>,
): Promise<string[]> {
  const nowMs = clock.monotonicMs()
  const deadline = { deadlineMs: nowMs + (deadlineMs - nowMs) * WAITING_SHARE, signal }
  let found: readonly Objection[] = []
  const attempt = async (): Promise<void> => {
    found = await ask(deadline)
    if (found.some(({ isAnswer }) => isAnswer)) throw new Error('a member still needs the slice')
  }
  await retry(clock, deadline, attempt, () => true).catch(() => undefined)
  return found.map(({ member }) => member).toSorted()
}
