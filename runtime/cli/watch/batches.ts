/**
 * Buffers the changes for `concord watch … -- command`, and decides which of them each run of the command gets.
 *
 * A watch delivers changes in batches, and more batches may arrive while the user's command is still running. This file
 * reads them ahead into a buffer of limited size. Normally each run then takes one batch. With `--latest`, a run takes
 * everything that is buffered.
 *
 * A watch can also begin with a snapshot, which lists the current keys and may span several batches. The command should
 * see a snapshot as a whole, so a run waits for the snapshot's last batch. For example, if the buffer holds the batches
 * `begin`, `part`, `end` and then one change, the first run normally takes three batches and the second run takes one.
 */
import { isInsideSnapshot } from '../../../engine/helpers/stream-rules.ts'
import { jsonLine } from '../text.ts'

/** Reading pauses when the buffered JSON has this many characters. A larger snapshot is split over several runs. */
const MAX_WAITING_CHARS = 16 * 1024 * 1024

/**
 * One record of a watch, or of a similar stream that can resume after a lost connection. Only the fields that the
 * command line uses are listed.
 */
export interface Batch {
  /**
   * The value of the store's change counter that the stream has reached. The stream can resume from this value, unless
   * the batch is in the middle of a snapshot.
   */
  readonly revision: number
  /**
   * A fingerprint of the store's history up to `revision`. A resumed watch sends it back, so that the node can check
   * that its own history is the same.
   */
  readonly mark?: string | undefined
  readonly changes?: readonly { readonly key?: unknown; readonly type?: unknown }[] | undefined
  /** The records of `concord subscribe` have this field instead of `changes`. */
  readonly messages?: readonly unknown[] | undefined
  /** In `concord subscribe`: messages before this record may have been skipped. */
  readonly isMissed?: true | undefined
  /**
   * Set in the batches of a snapshot. `isInsideSnapshot` is true for `begin` and `part`, because more batches follow.
   */
  readonly snapshot?: 'begin' | 'part' | 'end' | undefined
  /** For how long the node has had no leader. Set only in heartbeats, which are periodic records without changes. */
  readonly leaderlessMs?: number | undefined
  /** For how long the client has had no connection to a node. The first record after a reported outage has 0 here. */
  readonly disconnectedMs?: number | undefined
  readonly disconnectReason?: string | undefined
}

/** One batch, ready for the command's stdin. */
export interface Line {
  readonly batch: Batch
  readonly json: string
}

export class Batches {
  readonly #source: AsyncIterator<Batch>
  readonly #takesAll: boolean
  readonly #maxChars: number
  readonly #waiting: Line[] = []
  #chars = 0
  #isReading = false
  /** Set when the watch has ended. A watch should run for ever, so even a normal end is stored as an error. */
  #end: { readonly error: unknown } | undefined
  /** Wakes a `take` that is waiting for more batches. */
  #wake: (() => void) | undefined

  /** @param takesAll a run gets everything that is buffered. */
  constructor(source: AsyncIterable<Batch>, takesAll: boolean, maxChars = MAX_WAITING_CHARS) {
    this.#source = source[Symbol.asyncIterator]()
    this.#takesAll = takesAll
    this.#maxChars = maxChars
  }

  /**
   * Waits for the batches of the next run, and removes them from the buffer. Returns at least one batch. If the watch
   * has ended and the buffer is empty, rejects with the error of the watch.
   */
  async take(): Promise<readonly Line[]> {
    this.#read()
    let count = this.#ready()
    while (count === 0 && this.#end === undefined) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
      count = this.#ready()
    }
    if (count === 0) throw this.#end!.error
    const taken = this.#waiting.splice(0, count)
    for (const { json } of taken) this.#chars -= json.length
    this.#read()
    return taken
  }

  get #isFull(): boolean {
    return this.#chars >= this.#maxChars
  }

  /** Returns how many of the buffered batches form the next run, or 0 if the run must wait for more. */
  #ready(): number {
    const waiting = this.#waiting
    // If the buffer is full or the watch has ended, waiting would not complete a snapshot. The run then takes the part
    // that is there.
    const cannotWait = this.#isFull || this.#end !== undefined
    if (this.#takesAll) return cannotWait || !isInsideSnapshot(waiting.at(-1)?.batch) ? waiting.length : 0
    if (!isInsideSnapshot(waiting[0]?.batch)) return Math.min(1, waiting.length)
    const end = waiting.findIndex(({ batch }) => !isInsideSnapshot(batch))
    return end >= 0 ? end + 1 : cannotWait ? waiting.length : 0
  }

  /** Starts to read in the background, unless reading is under way, the buffer is full or the watch has ended. */
  #read(): void {
    if (this.#isReading || this.#isFull || this.#end !== undefined) return
    this.#isReading = true
    void this.#fill()
  }

  /** Reads until the buffer is full or the watch ends. Never rejects, but keeps the error in `#end` for `take`. */
  async #fill(): Promise<void> {
    try {
      while (!this.#isFull) {
        const { done, value } = await this.#source.next()
        if (done === true) throw new Error('the watch ended without an error')
        const json = jsonLine(value)
        this.#chars += json.length
        this.#waiting.push({ batch: value, json })
        this.#wake?.()
      }
    } catch (error) {
      this.#end = { error }
    }
    this.#isReading = false
    this.#wake?.()
  }
}
