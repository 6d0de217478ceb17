/**
 * Detects fake timers in tests of applications. Concord keeps the functions of the system that exist when it is loaded
 * (runtime/system/system-ports.ts, engine/helpers/deferred.ts). Two cases remain in which a node would wait for ever: timers that were replaced
 * before that, and a fake `process.nextTick`, which the sockets of Node.js need.
 */
import { stat } from 'node:fs'
import { PassThrough } from 'node:stream'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../../engine/ports.ts'

/**
 * The event loop runs real timers after at most 48 rounds of I/O, even while its sockets are always ready. Callbacks that
 * have not run after this many file accesses, one after the other, and after this time, never will.
 */
const MIN_ROUNDS = 500
const MIN_SECONDS = 0.5

/**
 * Resolves as soon as the timers have run, however late.
 *
 * @param needsSockets false for a single node in memory.
 * @throws `NOT_READY` - names what was replaced, and how the test can avoid that.
 */
export async function checkTimers(clock: Clock, needsSockets: boolean): Promise<void> {
  if (!(await isCalledBack((done) => clock.soon(done))))
    throw replaced('setTimeout and setImmediate', 'import concord-kv before the test replaces them')
  if (needsSockets && !(await isCalledBack((done) => new PassThrough().once('close', done).destroy()))) {
    throw replaced(
      'process.nextTick, which sockets of Node.js need',
      "leave it out: useFakeTimers({ toNotFake: ['nextTick', 'queueMicrotask'] })",
    )
  }
}

/** Waits by file accesses and measures by `process.uptime`, which fake timers leave alone. */
async function isCalledBack(schedule: (done: () => void) => void): Promise<boolean> {
  const called = new Promise<true>((resolve) => schedule(() => resolve(true)))
  const endSeconds = process.uptime() + MIN_SECONDS
  for (let round = 0; round < MIN_ROUNDS || process.uptime() < endSeconds; round++) {
    if (await Promise.race([called, fileRead()])) return true
  }
  return false
}

const fileRead = (): Promise<void> => new Promise((resolve) => stat('.', () => resolve()))

const replaced = (subject: string, advice: string): ConcordError =>
  new ConcordError('NOT_READY', `fake timers have replaced ${subject}: ${advice}`, { retryable: false })
