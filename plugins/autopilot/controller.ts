/** Carries out the policy on the leader, one step at a time. On other members it has no timer. */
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

/** Silence and age cause no event, so the leader checks them at this interval. */
const CHECK_MS = 250
const STEP_TIMEOUT_MS = 5000
const FIRST_PAUSE_MS = 50
const LONGEST_PAUSE_MS = 2000
const KEPT_STEPS = 20
const NAMES_PER_STEP = 10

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
  #steps: readonly AutopilotStep[] = []
  /** Undefined unless this node leads. */
  #observer: Observer | undefined
  #timer: Timer
  #isRunning = false
  #isStepping = false
  /** The policy still has a step to take, and the last one did not complete. */
  #isBlocked = false
  #pausedUntilMs = -Infinity

  /** During `setup`. */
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
        const { isLeader, members } = membership.view()
        if (isLeader) set(failuresTolerated(members))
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
    // `increase()` of Prometheus misses the first value of a series.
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
      failuresTolerated:
        situation === undefined ? this.#toleratedByConnections() : failuresTolerated(situation.members),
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

  /** Only the leader gets answers from the voters, so the other members count their connections. */
  #toleratedByConnections(): number | null {
    if (!this.#isRunning) return null
    const { raft, members } = this.#ctx.figures()
    if (raft.leader === null) return null
    const voters = members.filter(({ role }) => role === 'voter')
    const connected = voters.filter(({ isSelf, isConnected }) => isSelf || isConnected === true)
    return Math.max(0, connected.length - majorityOf(voters.length))
  }

  /** Undefined unless this node leads. `index` is undefined while the membership is changing. */
  #observe(): { readonly situation: Situation; readonly index: number | undefined } | undefined {
    const view = this.#membership.view()
    if (!view.isLeader) {
      this.#observer = undefined
      return undefined
    }
    this.#observer ??= new Observer(2 * this.#checkMs)
    const situation = this.#observer.observe(view, this.#ctx.clock.monotonicMs())
    return { situation, index: view.isSettled ? view.index : undefined }
  }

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

  #record(step: Step, result: string): void {
    const { kind, promote, demote, remove, successor, reason } = step
    const { clock, log } = this.#ctx
    const concerned = successor === undefined ? [...promote, ...demote, ...remove] : [successor]
    const members = concerned.slice(0, NAMES_PER_STEP).map(({ name }) => name)
    const [last] = this.#steps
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
    const stopped = demote.filter((voter) => voter.isLeaving && !answers(voter))
    if (stopped.length === 0) return
    this.#failedHandovers.add(stopped.length)
    log.warn({ members: names(stopped) }, 'leaving members had stopped before their votes were moved')
  }
}

/** A label of a metric: one of a fixed set of words. */
function resultOf(error: unknown): string {
  if (!ConcordError.is(error)) return 'INTERNAL'
  const reason = error.code === 'CHANGE_REFUSED' ? error.details?.['reason'] : undefined
  return typeof reason === 'string' ? reason : error.code
}
