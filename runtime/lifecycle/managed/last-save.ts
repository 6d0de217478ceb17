/**
 * The last voter saves the state while it closes, and marks that as the end of its cluster. It does both through the keeper, the
 * part of a plugin that stores the state outside the cluster. end-watch.ts reads the mark.
 */
import { within } from '../../../engine/helpers/deadline.ts'
import { Backoff, sleep, withDeadline } from '../../../core/base/time.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import type { ManagedLog } from '../../../engine/node/replicated-log.ts'
import type { Clock, IdentityStore } from '../../../engine/ports.ts'
import type { FirstState } from './first-state.ts'

const POLL_MS = 5
const FIRST_PAUSE_MS = 100
const LONGEST_PAUSE_MS = 2000
/** How long the latest attempt may still take, once an earlier one has succeeded. */
const LATER_ATTEMPT_MS = 1000
/** While a backup may still be running at this speed, a second one would only take its bandwidth. */
const SLOW_BYTES_PER_MS = 2000
/** Names of files and ids of requests, which differ in each attempt. */
const NAMES = /\S{20,}/g
const NOT_SAVED =
  'the last voter has closed without a last backup: the writes since the newest backup are only on its disk'
const NOT_MARKED =
  'the last voter could not mark the end of its cluster: other instances that return with their disks wait for this one'

interface LastSaveParts {
  readonly clock: Clock
  /** Measures the time limit: the files of a plugin are real, even if the node's time is simulated. */
  readonly stepClock: Clock
  readonly logger: Log
  readonly identity: IdentityStore
  readonly log: () => ManagedLog
}

/**
 * For a leader that has found no successor, once it accepts no more writes. Never rejects.
 *
 * @returns see `Closed.unsaved`.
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
  log.managed?.endAdmissions()
  const isOnlyVoter = (): boolean =>
    log.status().members.every(({ role, name }) => (role === 'voter') === (name === identity.name))
  // Other voters could elect a leader, and go on.
  const wasOnlyVoter = isOnlyVoter()
  const isEnd = (): boolean => wasOnlyVoter && isOnlyVoter() && !log.isStopped
  // Other voters would wait for this leader meanwhile, and a cluster without a state has nothing to lose.
  const attempts = new Attempts(parts, timeoutMs, () => isEnd() && !state.isAwaited)
  let isSaved = false
  const save = async (signal: AbortSignal): Promise<void> => {
    const { term, lastIndex, memory } = log.status()
    // Wait for the writes that other members have forwarded: they may still be acknowledged there.
    if (wasOnlyVoter)
      while (log.machine.appliedIndex < lastIndex && !log.isStopped)
        await sleep(clock, POLL_MS, { signal, keepAlive: true })
    if (!state.isAwaited)
      await attempts.repeat(
        'the last backup',
        (own) => keeper.save(own),
        memory.usedBytes / SLOW_BYTES_PER_MS,
      )
    isSaved = true
    const { end } = keeper
    if (end === undefined || !isEnd()) return
    // Record it first, so that no mark exists of which the next start does not know.
    await identity.update({ endTerm: term })
    const { clusterId } = identity
    await attempts.repeat('the mark of the last backup', (own) => end.mark({ clusterId, term, signal: own }))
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
   * Calls until one attempt succeeds. One that is silent for half of the remaining time may hang, or only be slow: so it
   * continues, and the next one runs beside it.
   *
   * @param slowMs an attempt runs alone at least this long.
   */
  async repeat(what: string, call: (signal: AbortSignal) => Promise<void>, slowMs = 0): Promise<void> {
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
      if (!logged.has(kind)) logger.warn({ err }, `${what} has failed, and is retried while close() has time`)
      logged.add(kind)
    }
    const success = Promise.withResolvers<true>()
    const waitFor = <R>(on: Clock, limitMs: number, work: Promise<R>): Promise<R | false> =>
      withDeadline(on, limitMs, work, () => false as const, { signal, keepAlive: true })
    const halfLeftMs = (): number => (this.#deadlineMs - stepClock.monotonicMs()) / 2
    const pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
    // Pause on the node's clock, and count the pauses: in simulated time they use up the limit without taking real time.
    for (let pausedMs = 0; pausedMs < this.#timeoutMs;) {
      const attempt = (async () => call(signal))().then(() => success.resolve(true), failed)
      await waitFor(stepClock, Math.max(halfLeftMs(), slowMs), Promise.race([success.promise, attempt]))
      const pauseMs = pauses.next()
      pausedMs += pauseMs
      if (await waitFor(clock, pauseMs, success.promise)) {
        // A place that was stalled answers all attempts at once, and the mark should name the newest backup.
        await waitFor(stepClock, Math.min(halfLeftMs(), LATER_ATTEMPT_MS), attempt)
        this.#failure = undefined
        return finished.abort()
      }
      if (!this.#mayRepeat()) throw this.#failure ?? new ConcordError('STOPPED', `${what} was given up`)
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
