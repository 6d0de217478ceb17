/**
 * Runs the autopilot, which keeps a cluster able to accept writes while its members come and go. A member is either a
 * voter, which counts towards the majority, or a learner, which only receives the data.
 *
 * What to do is decided by `nextStep` in policy.ts. It returns one "step": promote learners, demote voters, remove
 * silent learners, or transfer the leadership. For example, if a voter announces that it is shutting down, one step
 * demotes it and promotes a learner in its place.
 *
 * This file is the loop around `nextStep`. The leader checks the members whenever they change, and also on a timer. It
 * carries out one step at a time, and records the result in the node's log, in the metrics and in the status that
 * `report()` returns. After a failed step it pauses, and then asks `nextStep` again. The pauses grow while steps keep
 * failing. Members other than the leader take no steps, and run no timer.
 */
import {
  Backoff,
  ConcordError,
  type Context,
  type Counter,
  type MembershipControl,
  type Timer,
  untraced,
} from '../../engine/plugin.ts'
import { Observer } from './observer.ts'
import {
  type Situation,
  type Step,
  type Timing,
  answers,
  failuresTolerated,
  majorityOf,
  nextStep,
  targetVoters,
} from './policy.ts'
import { type AutopilotReport, type AutopilotStep, bounded } from './report.ts'

/**
 * The longest interval between two checks. A timer is needed because no event reports that a member has now been
 * silent, or ready to vote, for long enough.
 */
const CHECK_MS = 250
const STEP_TIMEOUT_MS = 5000
const FIRST_PAUSE_MS = 50
const LONGEST_PAUSE_MS = 2000
/** The report lists this many of the latest steps. */
const KEPT_STEPS = 20
/** A step in the report names at most this many members. */
const NAMES_PER_STEP = 10

/** The log message for each kind of step that has succeeded. */
const DONE = {
  promote: 'gave votes to learners',
  demote: 'took votes from members',
  replace: 'moved votes to other members',
  transfer: 'handed the leadership over',
  remove: 'removed silent learners',
} as const

export class Controller {
  readonly #ctx: Context
  readonly #membership: MembershipControl
  readonly #timing: Timing
  readonly #checkMs: number
  readonly #stepsTaken: Counter<'kind' | 'result'>
  readonly #failedHandovers: Counter
  readonly #pauses = new Backoff(FIRST_PAUSE_MS, LONGEST_PAUSE_MS)
  /** The latest steps, newest first. */
  #steps: readonly AutopilotStep[] = []
  /** Tracks over time how long each member has been silent, ready or leaving. Undefined unless this node leads. */
  #observer: Observer | undefined
  #timer: Timer
  #isRunning = false
  #isStepping = false
  /** Whether the last step has failed, and `nextStep` still asks for a step. */
  #isBlocked = false
  #pausedUntilMs = -Infinity

  /** Must be called during the plugin's `setup`. No step is taken before `start`. */
  constructor(ctx: Context, membership: MembershipControl, timing: Timing) {
    this.#ctx = ctx
    this.#membership = membership
    this.#timing = timing
    this.#checkMs = Math.min(CHECK_MS, timing.failoverMs / 4)
    this.#stepsTaken = ctx.metrics.counter({
      name: 'steps',
      help: 'Changes of the membership and transfers of leadership that this node has attempted as the leader.',
      labels: ['kind', 'result'],
    })
    this.#failedHandovers = ctx.metrics.counter({
      name: 'failed_handovers',
      help: 'Leaving voters that had stopped before this node, as the leader, could move their vote.',
    })
    ctx.metrics.gauge({
      name: 'failures_tolerated',
      help: 'How many more voters may fail at once while the cluster accepts writes. Only on the leader.',
      collect: (set) => {
        const { isLeader, isSettled, members } = membership.view()
        if (isLeader && isSettled) set(failuresTolerated(members))
      },
    })
    ctx.metrics.gauge({
      name: 'blocked',
      help: '1 while this node leads, has a step to take, and its last step did not complete; else 0.',
      collect: (set) => set(Number(this.#isBlocked)),
    })
    membership.onChange(() => this.#check())
  }

  start(): void {
    this.#isRunning = true
    // Start the counters at 0. `increase()` of Prometheus ignores the first value of a series, so it would otherwise
    // miss the first step.
    for (const kind of Object.keys(DONE)) this.#stepsTaken.add(0, { kind, result: 'ok' })
    this.#failedHandovers.add(0)
    this.#check()
  }

  stop(): void {
    this.#isRunning = false
    this.#ctx.clock.cancel(this.#timer)
  }

  report(): AutopilotReport {
    const situation = this.#isRunning ? this.#observe()?.situation : undefined
    return bounded({
      failuresTolerated: this.#tolerated(situation),
      wantedVoters: situation === undefined ? null : targetVoters(situation, this.#timing),
      steps: this.#steps,
      members: (situation?.members ?? []).map(({ id, zone, isLeaving, isCaughtUp }) => ({
        id,
        zone: zone ?? null,
        isLeaving,
        isCaughtUp,
      })),
    })
  }

  /**
   * Returns how many more voters may fail, or null if that is unknown. It is unknown during a change of the membership,
   * which needs a majority of the old voters too. While three voters become five, only one may fail.
   */
  #tolerated(situation: Situation | undefined): number | null {
    if (!this.#isRunning || !this.#membership.view().isSettled) return null
    return situation === undefined ? this.#toleratedByConnections() : failuresTolerated(situation.members)
  }

  /**
   * Estimates how many more voters may fail, on a member that is not the leader. Only the leader gets answers from the
   * voters, so this counts the connected voters instead. Of 5 voters, 3 are a majority, so with 4 connected the result
   * is 1. Returns null if no leader is known.
   */
  #toleratedByConnections(): number | null {
    const { raft, members } = this.#ctx.figures()
    if (raft.leader === null) return null
    const voters = members.filter(({ role }) => role === 'voter')
    const connected = voters.filter(({ isSelf, isConnected }) => isSelf || isConnected === true)
    return Math.max(0, connected.length - majorityOf(voters.length))
  }

  /**
   * Returns what the leader knows about the members now, or undefined if this node does not lead. `index` is the
   * position of the last membership change in the Raft log. It is undefined while a change is in progress.
   */
  #observe(): { readonly situation: Situation; readonly index: number | undefined } | undefined {
    const view = this.#membership.view()
    if (!view.isLeader) {
      this.#observer = undefined
      return undefined
    }
    // A gap of more than two check intervals means that this process was stalled. The observer counts at most two
    // intervals of such a gap, so that the stall does not make the members look silent.
    this.#observer ??= new Observer(2 * this.#checkMs)
    const situation = this.#observer.observe(view, this.#ctx.clock.monotonicMs())
    return { situation, index: view.isSettled ? view.index : undefined }
  }

  /** Sets the timer for the next check, and starts a step if one is needed and may start now. */
  #check(): void {
    if (!this.#isRunning) return
    const { clock } = this.#ctx
    clock.cancel(this.#timer)
    const { situation, index } = this.#observe() ?? {}
    if (situation === undefined || situation.members.length === 1) {
      this.#isBlocked = false
      return
    }
    const pauseMs = this.#pausedUntilMs - clock.monotonicMs()
    const delayMs = Math.min(this.#checkMs, pauseMs > 0 ? pauseMs : Infinity)
    // `untraced` keeps this background work out of the application's OpenTelemetry traces.
    this.#timer = untraced(() => clock.after(delayMs, () => this.#check()))
    if (this.#isStepping || pauseMs > 0 || index === undefined) return
    const step = nextStep(situation, this.#timing)
    if (step === undefined) {
      this.#isBlocked = false
      this.#pauses.reset()
      return
    }
    this.#isStepping = true
    untraced(() => this.#take(step, index)).catch((error: unknown) => {
      if (this.#isRunning) this.#ctx.log.error({ err: error }, 'cannot check the members')
    })
  }

  /**
   * Carries out a step, records its result, and checks again. `expected` identifies the membership for which the step
   * was chosen (see `index` in `#observe`). If the membership has changed since then, Concord refuses to promote,
   * demote or remove anyone, because the step may no longer be right.
   */
  async #take(step: Step, expected: number): Promise<void> {
    const result = await this.#attempt(step, expected).then(() => 'ok', resultOf)
    this.#isStepping = false
    if (!this.#isRunning) return
    this.#isBlocked = result !== 'ok'
    if (result === 'ok') this.#pauses.reset()
    else this.#pausedUntilMs = this.#ctx.clock.monotonicMs() + this.#pauses.next()
    this.#record(step, result)
    this.#check()
  }

  async #attempt({ successor, promote, demote, remove }: Step, expected: number): Promise<void> {
    const options = { timeoutMs: STEP_TIMEOUT_MS, signal: this.#ctx.signal }
    if (successor !== undefined) return this.#membership.transferLeadership(successor.id, options)
    const ids = (members: Step['promote']): string[] => members.map(({ id }) => id)
    const change = { expected, promote: ids(promote), demote: ids(demote), remove: ids(remove) }
    return this.#membership.change(change, options)
  }

  /** Adds a step to the report, the metrics and the log. `result` is `ok`, or says why the step failed. */
  #record(step: Step, result: string): void {
    const { kind, promote, demote, remove, successor, reason } = step
    const { clock, log } = this.#ctx
    const concerned = successor === undefined ? [...promote, ...demote, ...remove] : [successor]
    const members = concerned.slice(0, NAMES_PER_STEP).map(({ name }) => name)
    const [last] = this.#steps
    // If the same step fails again in the same way, replace its entry in the report, and log it only at debug level.
    const isRepeated =
      result !== 'ok' &&
      last?.result === result &&
      last.kind === kind &&
      last.members.join() === members.join()
    const earlier = this.#steps.slice(isRepeated ? 1 : 0)
    this.#steps = [{ at: clock.wallMs(), kind, members, reason, result }, ...earlier].slice(0, KEPT_STEPS)
    this.#stepsTaken.add(1, { kind, result })

    const names = (some: Step['promote']): string[] | undefined =>
      some.length === 0 ? undefined : some.map(({ name }) => name)
    const fields = {
      step: kind,
      promoted: names(promote),
      demoted: names(demote),
      removed: names(remove),
      successor: successor?.name,
      reason,
    }
    if (result !== 'ok') {
      log[isRepeated ? 'debug' : 'info']({ ...fields, result }, 'a step of the autopilot did not complete')
      return
    }
    log.info(fields, DONE[kind])
    // A voter that is shutting down should lose its vote while it still runs. Warn if the step came too late.
    const stopped = demote.filter((voter) => voter.isLeaving && !answers(voter))
    if (stopped.length === 0) return
    this.#failedHandovers.add(stopped.length)
    log.warn({ members: names(stopped) }, 'leaving members had stopped before their votes were moved')
  }
}

/** Returns the `result` of a failed step. It is a label of a metric, so it must be one of a fixed set of words. */
function resultOf(error: unknown): string {
  if (!ConcordError.is(error)) return 'INTERNAL'
  const reason = error.code === 'CHANGE_REFUSED' ? error.details?.['reason'] : undefined
  return typeof reason === 'string' ? reason : error.code
}
