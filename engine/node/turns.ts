/**
 * Decides when a node runs a "turn", which is one round of its main loop. In a turn, the node hands the commands that
 * it has collected to the log, and handles what the disk and its peers have reported. Each node has one `Turns`, and
 * calls `request` whenever it has work.
 *
 * A "pass" is one iteration of the event loop. The simple solution would be one turn at the end of each pass
 * (`Clock.soon`). But in a busy application a pass may take many milliseconds, which a write would wait at each of
 * its steps. So a turn can run "early": right after the callback that requested it (`Clock.endOfTick`).
 *
 * Each pass has only a few early turns, and all further requests share one turn at the end of the pass. This has two
 * reasons. Commands from many sockets are then grouped into one log entry. And timers and I/O can run between the puts
 * of a caller that never has to wait for a disk.
 *
 * For example, suppose that three callbacks each make a put in one pass, and that the load was light before. The first
 * put gets an early turn. The other two share the turn at the end of the pass, unless something else, such as an event
 * from the disk, causes an earlier one.
 */
import type { Clock } from '../ports.ts'

/** What a turn is needed for: a call on this node, or an event from the disk or from a peer. */
export type TurnCause = 'call' | 'event'

/**
 * Calls normally get one early turn in each pass. They get none if at least this many callbacks made calls in the last
 * pass that had any. Under such a load, the early turn would spend a log entry and an fsync on the first of many calls.
 */
const MANY_CALLBACKS = 4
/** The early turns for events in one pass: enough for the log, and two connections to each of four peers. */
const EVENT_TURNS = 9

export class Turns {
  readonly #clock: Pick<Clock, 'soon' | 'endOfTick' | 'after'>
  readonly #turn: () => void
  /** The early turn for calls is still available in this pass. */
  #hasCallTurn = true
  #eventTurnsLeft = EVENT_TURNS
  /** The number of callbacks that have made calls in this pass. Counting stops at `MANY_CALLBACKS`. */
  #callbacks = 0
  /** The same number for the last pass that had any calls. */
  #callbacksBefore = 0
  /** A turn has been requested, and none has begun since. */
  #isRequested = false
  /** A request has been granted an early turn, which `#onEndOfTick` is to run. */
  #isEarly = false
  #isPaused = false
  /** These two say that `#onEndOfTick` or `#onEndOfPass` is already scheduled, so that neither is scheduled twice. */
  #awaitsEndOfTick = false
  #awaitsEndOfPass = false

  constructor(clock: Pick<Clock, 'soon' | 'endOfTick' | 'after'>, turn: () => void) {
    this.#clock = clock
    this.#turn = turn
  }

  /** Whether `pause` holds the turns back. */
  get isPaused(): boolean {
    return this.#isPaused
  }

  /**
   * Requests a turn, which is an early one if this pass has one left. Unless turns are paused, the turn runs before any
   * function that is passed to `Clock.soon` after this call.
   */
  request(cause: TurnCause): void {
    this.#requestByEndOfPass()
    this.#isEarly ||= this.#takeEarlyTurn(cause)
    if (this.#awaitsEndOfTick) return
    // A call may schedule `#onEndOfTick` even without an early turn. Until that runs, further calls return at the line
    // above, so a callback that makes many calls is counted only once.
    const isCounted = cause === 'call' && this.#callbacks < MANY_CALLBACKS
    if (isCounted) this.#callbacks++
    else if (!this.#isEarly) return
    this.#awaitsEndOfTick = true
    this.#clock.endOfTick?.(this.#onEndOfTick)
  }

  /**
   * Runs the turn for an event at once if an early turn is left and turns are not paused. Otherwise requests a turn for
   * the end of the pass. Must not be called during a turn.
   */
  runOrRequest(): void {
    if (!this.#isPaused && this.#takeEarlyTurn('event')) this.run()
    else this.#requestByEndOfPass()
  }

  /**
   * Called by a turn that has left work undone so as not to block the event loop. Requests a turn for the end of the
   * pass, and cancels the remaining early turns of this pass.
   */
  continueLater(): void {
    this.#isEarly = this.#hasCallTurn = false
    this.#eventTurnsLeft = 0
    this.#requestByEndOfPass()
  }

  /**
   * Holds back requested turns for `forMs`, so that background I/O gets the event loop. `run` still works meanwhile. A
   * pause that has already begun is not extended.
   */
  pause(forMs: number): void {
    if (this.#isPaused) return
    this.#isPaused = true
    this.#clock.after(forMs, this.#onEndOfPause, { keepAlive: true })
  }

  /** Runs a turn at once, which serves all requests so far. */
  run(): void {
    this.#isRequested = false
    this.#turn()
  }

  #serveRequests(): void {
    if (this.#isRequested && !this.#isPaused) this.run()
  }

  #takeEarlyTurn(cause: TurnCause): boolean {
    if (cause === 'event') return this.#eventTurnsLeft-- > 0
    const hasTurn = this.#hasCallTurn
    this.#hasCallTurn = false
    return hasTurn
  }

  /**
   * Requests a turn for the end of the pass. This is done even if the request gets an early turn, for two reasons.
   * `#onEndOfPass` renews the limits for the next pass. It also runs the turn if the early one never comes, because a
   * test's fake timers have replaced `process.nextTick`.
   */
  #requestByEndOfPass(): void {
    this.#isRequested = true
    if (this.#awaitsEndOfPass) return
    this.#awaitsEndOfPass = true
    this.#clock.soon(this.#onEndOfPass)
  }

  // These callbacks are fields, and so are created once. If the methods above created them as closures, every proposed
  // command would allocate a closure context.

  readonly #onEndOfTick = (): void => {
    const isEarly = this.#isEarly
    this.#awaitsEndOfTick = this.#isEarly = false
    if (isEarly) this.#serveRequests()
  }

  readonly #onEndOfPass = (): void => {
    this.#awaitsEndOfPass = false
    if (this.#callbacks > 0) this.#callbacksBefore = this.#callbacks
    this.#callbacks = 0
    this.#hasCallTurn = this.#callbacksBefore < MANY_CALLBACKS
    this.#eventTurnsLeft = EVENT_TURNS
    this.#serveRequests()
  }

  readonly #onEndOfPause = (): void => {
    this.#isPaused = false
    this.#serveRequests()
  }
}
