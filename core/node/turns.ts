/**
 * Decides when the loop runs a turn. One pass of the event loop may contain many milliseconds of the application's work,
 * so a turn runs early: at the end of the callback that requested it. The early turns of one pass are limited. Further
 * requests share one turn at the end of the pass, which groups the commands from many sockets, and lets timers and I/O
 * run between the puts of a caller that never has to wait for a disk.
 */
import type { Clock } from '../ports.ts'

/** What a turn is needed for: a call on this node, or an event from the disk or from a peer. */
export type TurnCause = 'call' | 'event'

/**
 * Calls get one early turn in a pass, and none after a pass in which this many callbacks have made calls: it would spend an
 * entry and an fsync on the first of many.
 */
const MANY_CALLBACKS = 4
/** Early turns for events in one pass: enough for the log, and for two connections to each of four peers. */
const EVENT_TURNS = 9

export class Turns {
  readonly #clock: Pick<Clock, 'soon' | 'endOfTick' | 'after'>
  readonly #turn: () => void
  #hasCallTurn = true
  #eventTurnsLeft = EVENT_TURNS
  /** Callbacks that have made calls: in this pass, and in the last pass that had any. */
  #callbacks = 0
  #callbacksBefore = 0
  #isRequested = false
  #isEarly = false
  #isPaused = false
  #awaitsEndOfTick = false
  #awaitsEndOfPass = false

  constructor(clock: Pick<Clock, 'soon' | 'endOfTick' | 'after'>, turn: () => void) {
    this.#clock = clock
    this.#turn = turn
  }

  /** Requests a turn: an early one if this pass has one left. It runs before anything that is passed to `soon` later. */
  request(cause: TurnCause): void {
    this.#requestByEndOfPass()
    this.#isEarly ||= this.#takeEarlyTurn(cause)
    if (this.#awaitsEndOfTick) return
    // Calls without an early turn wait for the end of the tick only so that their callback is counted once.
    const isCounted = cause === 'call' && this.#callbacks < MANY_CALLBACKS
    if (isCounted) this.#callbacks++
    else if (!this.#isEarly) return
    this.#awaitsEndOfTick = true
    this.#clock.endOfTick?.(this.#onEndOfTick)
  }

  /** Runs the turn for an event at once, if this pass has an early turn left. Not to be called during a turn. */
  runOrRequest(): void {
    if (!this.#isPaused && this.#takeEarlyTurn('event')) this.run()
    else this.#requestByEndOfPass()
  }

  /** A turn has left work undone, so as not to block the event loop: the next one runs at the end of the pass. */
  continueLater(): void {
    this.#isEarly = this.#hasCallTurn = false
    this.#eventTurnsLeft = 0
    this.#requestByEndOfPass()
  }

  /** Serves no request for this long, which leaves the event loop to I/O in the background. `run` is not affected. */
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

  /** Also beside an early turn: it renews the limits, and runs the turn if fake timers have replaced `process.nextTick`. */
  #requestByEndOfPass(): void {
    this.#isRequested = true
    if (this.#awaitsEndOfPass) return
    this.#awaitsEndOfPass = true
    this.#clock.soon(this.#onEndOfPass)
  }

  // Fields, because with closures in the methods, every proposal would allocate a context for them.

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
