/**
 * Decides how many `expire` commands a node proposes at once, in one round (expiry.ts).
 *
 * If every commit takes long, as on a slow disk, a round needs several commands, or due keys would pile up. But a round
 * may also be slow because of its own keys, as on a narrow link or with a slow hook. A larger round would then only
 * block the other writes for longer. So the rounds grow only while that makes them little slower than a single command.
 */

/** A round gets at most one command for each `MS_PER_COMMAND` that the previous round has taken. */
const MS_PER_COMMAND = 8
/** These limits keep a round from blocking the event loop for long. */
const MOST = { commands: 20, keys: 10_000 }
/**
 * The next round is half as large if a round has taken more than this many times the shortest, and otherwise twice as
 * large. The factor is below 2, so that the growth ends if twice the keys take twice the time.
 */
const SLOWER_FACTOR = 1.75

export class ExpiryRounds {
  #lastRound = { commands: 1, startedMs: 0 }
  /** The duration of the shortest round, from the last round with a single command on. */
  #shortestMs = 0
  #nextCommands = 1

  /** How many keys the next round may have, if a command has up to `batch`. */
  mostKeys(batch: number): number {
    return batch * Math.max(1, Math.floor(Math.min(this.#nextCommands, MOST.commands, MOST.keys / batch)))
  }

  begun(commands: number, nowMs: number): void {
    this.#lastRound = { commands, startedMs: nowMs }
  }

  /** Called when the last command of the round has been applied. */
  ended(nowMs: number): void {
    const { commands, startedMs } = this.#lastRound
    const durationMs = nowMs - startedMs
    this.#shortestMs = commands === 1 ? durationMs : Math.min(this.#shortestMs, durationMs)
    const isSlower = durationMs > SLOWER_FACTOR * this.#shortestMs
    this.#nextCommands = Math.min(isSlower ? commands / 2 : commands * 2, durationMs / MS_PER_COMMAND)
  }
}
