/**
 * Reads ahead from a watch, up to a bound, while the command for earlier batches is still running. Groups the batches
 * into runs: one batch, a whole snapshot, or everything that is buffered.
 */
import { isInsideSnapshot } from '../../../engine/helpers/stream-rules.ts'
import { jsonLine } from '../text.ts'

/** Bound of the buffered JSON: reading pauses there, and a larger snapshot is split over several runs. */
const MAX_WAITING_CHARS = 16 * 1024 * 1024

/** The fields that the command line uses of the records of a `resumable` operation. */
export interface Batch {
  readonly revision: number
  readonly mark?: string | undefined
  readonly changes?: readonly { readonly key?: unknown; readonly type?: unknown }[] | undefined
  /** The records of `concord subscribe` have these two fields instead of `changes`. */
  readonly messages?: readonly unknown[] | undefined
  readonly isMissed?: true | undefined
  readonly snapshot?: 'begin' | 'part' | 'end' | undefined
  readonly leaderlessMs?: number | undefined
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
  #end: { readonly error: unknown } | undefined
  #wake: (() => void) | undefined

  /** @param takesAll a run gets everything that is buffered. */
  constructor(source: AsyncIterable<Batch>, takesAll: boolean, maxChars = MAX_WAITING_CHARS) {
    this.#source = source[Symbol.asyncIterator]()
    this.#takesAll = takesAll
    this.#maxChars = maxChars
  }

  /** The batches of the next run, at least one. After the last batch, rejects with the error of the watch. */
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

  /** How many of the buffered batches form the next run; 0 while it is incomplete. */
  #ready(): number {
    const of = this.#waiting
    const isBroken = this.#isFull || this.#end !== undefined
    if (this.#takesAll) return isBroken || !isInsideSnapshot(of.at(-1)?.batch) ? of.length : 0
    if (!isInsideSnapshot(of[0]?.batch)) return Math.min(1, of.length)
    const end = of.findIndex(({ batch }) => !isInsideSnapshot(batch))
    return end >= 0 ? end + 1 : isBroken ? of.length : 0
  }

  #read(): void {
    if (this.#isReading || this.#isFull || this.#end !== undefined) return
    this.#isReading = true
    void this.#fill()
  }

  /** Never rejects. */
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
