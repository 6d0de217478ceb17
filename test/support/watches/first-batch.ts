/** The time limit of a snapshot watch and of an observer, on any kind of store. */
import assert from 'node:assert/strict'
import type { Store } from '../../../runtime/index.ts'
import { rejection } from '../outcome.ts'
import { until } from '../until.ts'

/** Asserts that they give up at the `timeoutMs` of the call or of the store. `db` must be unable to read, and have a far longer default. */
export async function assertGivesUp(db: Store): Promise<void> {
  const timeoutMs = 300
  const calls = [
    db.watch({ snapshot: true, timeoutMs }).next(),
    db.with({ timeoutMs }).watch({ snapshot: true }).next(),
    db.observeLeader('primary', { timeoutMs }),
    db.with({ timeoutMs }).observeLeader('primary'),
  ]
  let isSettled = false
  void Promise.allSettled(calls).then(() => (isSettled = true))
  await until('the watches and observers have given up', () => isSettled)
  for (const call of calls) assert.match((await rejection(call)).code ?? '', /^(?:NO_LEADER|TIMEOUT)$/)
}
