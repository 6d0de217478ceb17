/**
 * Makes a last backup when a whole cluster shuts down, so that its latest writes survive even if its disks do not.
 *
 * If a plugin manages the members, closing nodes give up their votes until one voting member is left, the "last voter".
 * While that node closes, it takes two steps through the "keeper", the part of a plugin such as `backup` that stores
 * the state outside the cluster:
 * 1. It saves the state.
 * 2. It stores a "mark", which says that the cluster has ended with that backup. A node that later returns with its
 *   disk learns from the mark that it need not wait for the other members (end-watch.ts).
 *
 * Both steps share one time limit, and are retried within it. If other voters remain, a closing leader that could not
 * hand over its leadership also saves the state. But it tries only once, and stores no mark, because the cluster may
 * continue.
 */
import { within } from '../../../engine/helpers/deadline.ts'
import { Backoff, sleep, withDeadline } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { StartableLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, IdentityStore } from '../../../engine/ports.ts'
import type { FirstState } from './first-state.ts'

/** How often to check whether the node has applied its whole log. */
const POLL_MS = 5
/** The pauses between attempts grow from the first value to the second. */
const FIRST_PAUSE_MS = 100
const LONGEST_PAUSE_MS = 2000
/** Attempts can overlap. Once one has succeeded, this is how long to wait for the newest one to finish too. */
const LATER_ATTEMPT_MS = 1000
/**
 * The speed of a slow but working backup. A running attempt gets the time that it would need at this speed before
 * another starts beside it, because the two would only compete for bandwidth.
 */
const SLOW_BYTES_PER_MS = 2000
/**
 * Matches long words in an error message, such as file names and request ids. They differ in each attempt, so they are
 * ignored when deciding whether a failure has already been logged.
 */
const NAMES = /\S{20,}/g
const NOT_SAVED =
  'the last voter has closed without a last backup: the writes since the newest backup are only on its disk'
const NOT_MARKED =
  'the last voter could not mark the end of its cluster: other instances that return with their disks wait for this one'

interface LastSaveParts {
  readonly clock: Clock
  /**
   * The clock for the time limit. It differs from `clock` in a simulation, where the node's time is simulated but a
   * plugin's files take real time.
   */
  readonly stepClock: Clock
  readonly logger: Log
  /** The node's durable record of its name and its cluster. */
  readonly identity: IdentityStore
  readonly log: () => StartableLog
}

/**
 * Saves the state and marks the end. It is called on a closing node that still leads, once that node accepts no more
 * writes. Never rejects.
 *
 * @param state provides the keeper. `state.isAwaited` is true in a new cluster that still waits for its data to be
 *   restored. Such a cluster has nothing to save.
 * @returns the error if the last voter could not save the state, and otherwise undefined. The application sees it as
 *   `Closed.unsaved`.
 */
export async function saveLast(
  parts: LastSaveParts,
  state: FirstState,
  timeoutMs: number,
): Promise<Error | undefined> {
  const { clock, logger, identity } = parts
  const { keeper } = state
  if (keeper === undefined) return undefined
  const log = parts.log()
  // Admit no more members, because they would join a cluster that is ending.
  log.autopilot?.endAdmissions()
  const isOnlyVoter = (): boolean =>
    log.status().members.every(({ role, name }) => (role === 'voter') === (name === identity.name))
  // The cluster ends here only if this node is the only voter throughout. Other voters could elect a leader and go on.
  const wasOnlyVoter = isOnlyVoter()
  const isEnd = (): boolean => wasOnlyVoter && isOnlyVoter() && !log.isStopped
  // Retry only if the cluster ends here and has data to lose. If other voters remain, retries would keep them waiting
  // for this closing leader.
  const attempts = new Attempts(parts, timeoutMs, () => isEnd() && !state.isAwaited)
  let isSaved = false
  const save = async (signal: AbortSignal): Promise<void> => {
    const { term, lastIndex, memory } = log.status()
    // Apply the whole log first. It may hold writes that other members have forwarded. Those members may still
    // acknowledge the writes to their callers, so the backup must include them.
    if (wasOnlyVoter)
      while (log.machine.appliedIndex < lastIndex && !log.isStopped)
        await sleep(clock, POLL_MS, { signal, keepAlive: true })
    if (!state.isAwaited)
      await attempts.repeat(
        'the last backup',
        (attemptSignal) => keeper.save(attemptSignal),
        memory.usedBytes / SLOW_BYTES_PER_MS,
      )
    isSaved = true
    const { end } = keeper
    if (end === undefined || !isEnd()) return
    // Record the end on this node's disk before storing the mark. In the other order, a crash could leave a mark of
    // which this node knows nothing at its next start.
    await identity.update({ endTerm: term })
    const { clusterId } = identity
    await attempts.repeat('the mark of the last backup', (attemptSignal) =>
      end.mark({ clusterId, term, signal: attemptSignal }),
    )
  }
  try {
    await attempts.inTime(save)
    return undefined
  } catch (err) {
    logger.error({ err }, isSaved ? NOT_MARKED : NOT_SAVED)
    if (isSaved || !wasOnlyVoter || state.isAwaited) return undefined
    return err instanceof Error ? err : new Error(messageOf(err))
  }
}

/** Repeats calls of the keeper, which share one time limit. */
class Attempts {
  readonly #parts: LastSaveParts
  readonly #timeoutMs: number
  readonly #deadlineMs: number
  readonly #mayRepeat: () => boolean
  readonly #giveUp = new AbortController()
  /** The latest failure of the call that is being repeated. */
  #failure: unknown

  constructor(parts: LastSaveParts, timeoutMs: number, mayRepeat: () => boolean) {
    this.#parts = parts
    this.#timeoutMs = timeoutMs
    this.#deadlineMs = parts.stepClock.monotonicMs() + timeoutMs
    this.#mayRepeat = mayRepeat
  }

  /** Rejects at the time limit, and then aborts the signals of `work` and of all attempts. */
  async inTime(work: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const deadline = { deadlineMs: this.#deadlineMs }
    await within(this.#parts.stepClock, deadline, work(this.#giveUp.signal), () => this.#late()).catch(
      (error: unknown) => {
        this.#giveUp.abort(error)
        throw error
      },
    )
  }

  /**
   * Repeats `call` until an attempt succeeds, the time runs out, or `mayRepeat` returns false.
   *
   * An attempt that has not finished after half of the remaining time may hang, or may only be slow. So it is not
   * aborted, and the next attempt runs beside it. For example, with 20 s left, a second attempt starts after about
   * 10 s, and a third after about 15 s. The success of any of them counts.
   *
   * @param subject names the call in log messages and errors.
   * @param slowMs an unfinished attempt runs at least this long before the next one starts.
   */
  async repeat(subject: string, call: (signal: AbortSignal) => Promise<void>, slowMs = 0): Promise<void> {
    const { clock, stepClock, logger } = this.#parts
    this.#giveUp.signal.throwIfAborted()
    if (!this.#mayRepeat()) return call(this.#giveUp.signal)
    const finished = new AbortController()
    const signal = AbortSignal.any([this.#giveUp.signal, finished.signal])
    const logged = new Set<string>()
    const failed = (err: unknown): void => {
      if (signal.aborted) return
      this.#failure = err
      const kind = messageOf(err).replaceAll(NAMES, '')
      if (!logged.has(kind))
        logger.warn({ err }, `${subject} has failed, and is retried while close() has time`)
      logged.add(kind)
    }
    const success = Promise.withResolvers<true>()
    // Resolves with the result of `work`, or with false after `limitMs` on the clock `on`.
    const waitFor = <R>(on: Clock, limitMs: number, work: Promise<R>): Promise<R | false> =>
      withDeadline(on, limitMs, work, () => false as const, { signal, keepAlive: true })
    const halfLeftMs = (): number => (this.#deadlineMs - stepClock.monotonicMs()) / 2
    const pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
    // Limit the sum of the pauses too. In a simulation, the pauses take only simulated time, so they never use up the
    // time limit, which runs in real time on `stepClock`.
    for (let pausedMs = 0; pausedMs < this.#timeoutMs;) {
      const attempt = (async () => call(signal))().then(() => success.resolve(true), failed)
      await waitFor(stepClock, Math.max(halfLeftMs(), slowMs), Promise.race([success.promise, attempt]))
      const pauseMs = pauses.next()
      pausedMs += pauseMs
      if (await waitFor(clock, pauseMs, success.promise)) {
        // Some attempt has succeeded. Give the newest attempt a moment to finish too, so that the mark names the newest
        // backup. When a stalled backup destination recovers, it completes all attempts at about the same time.
        await waitFor(stepClock, Math.min(halfLeftMs(), LATER_ATTEMPT_MS), attempt)
        this.#failure = undefined
        return finished.abort()
      }
      if (!this.#mayRepeat()) throw this.#failure ?? new ConcordError('STOPPED', `${subject} was given up`)
    }
    throw this.#late()
  }

  #late(): Error {
    const cause = this.#failure
    const limit = `${Math.round(this.#timeoutMs)} ms, the rest of shutdownMs + leaveMs + pluginTimeoutMs`
    return cause === undefined
      ? new ConcordError('TIMEOUT', `no result within ${limit}`)
      : new ConcordError('TIMEOUT', `no success within ${limit}; the last failure: ${messageOf(cause)}`, {
          cause,
        })
  }
}
