/** The limits of tests that run on the real clock, where a busy machine can exceed the defaults. */
import { testClock } from '../../scripts/test-clock.ts'

/** No call times out before the test that makes it. */
export const LONG_TIMEOUT = { timeoutMs: 60_000 }
/** A pause of the machine starts no election, and aborts no transfer of leadership. */
export const STEADY_LEADER = { raft: { electionTimeoutMs: 4000 } }

/** For helpers that tests on both clocks use: on the clock of the tests, calls have the default deadline. */
export const TIMEOUT_BY_CLOCK: { readonly timeoutMs?: number } = testClock === undefined ? LONG_TIMEOUT : {}
