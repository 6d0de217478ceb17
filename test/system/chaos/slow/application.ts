/**
 * The application in a member's process. It makes puts and gets at a steady rate, can keep the event loop busy, and
 * reports what it sees to the parent process.
 */
import { randomBytes } from 'node:crypto'
import { setImmediate as nextPass, setTimeout as sleep } from 'node:timers/promises'
import type { Concord } from '../../../../runtime/index.ts'
import { gc } from '../../../support/garbage.ts'

export const SAMPLE_MS = 250
/** Only every tenth sample measures the memory, because that needs a full garbage collection. */
const SAMPLES_PER_COLLECTION = 10

export interface Load {
  /** The puts go to the keys `PREFIX0`, `PREFIX1` and so on, and start again after `keys` of them. */
  readonly prefix: string
  readonly keys: number
  /** Each put is accompanied by a get. */
  readonly putsPerSecond: number
  readonly valueBytes: number
  readonly timeoutMs: number
}

export interface EndedCall {
  readonly method: 'put' | 'get'
  readonly key: string
  /** When the call was due, by the wall clock that all processes share. */
  readonly dueMs: number
  /** The revision of a put that has succeeded. */
  readonly revision?: number
  /** The code of the error, if the call has failed. */
  readonly error?: string
}

export interface Sample {
  readonly isReady: boolean
  /** The calls that have ended since the previous sample. */
  readonly calls: readonly EndedCall[]
  /** All calls that were due before this time have ended. */
  readonly endedBeforeMs: number
  /** The memory of the heap and of Buffers after a garbage collection. */
  readonly liveBytes: number | undefined
}

type BegunCall = Pick<EndedCall, 'method' | 'key' | 'dueMs'>

/** A text that no compression shortens much. */
export const randomText = (bytes: number): string => randomBytes(bytes).toString('base64').slice(0, bytes)

export class Application {
  readonly #db: Concord
  readonly #report: (sample: Sample) => void
  /** Oldest first. */
  readonly #pendingCalls = new Set<BegunCall>()
  readonly #unreportedCalls: EndedCall[] = []
  #nextDueMs = 0
  #passMs = 0

  constructor(db: Concord, report: (sample: Sample) => void) {
    this.#db = db
    this.#report = report
  }

  /** Makes calls and reports samples until the process ends. */
  start(load: Load): void {
    this.#nextDueMs = Date.now()
    void this.#makeCalls(load)
    void this.#reportSamples()
  }

  /** Blocks each pass of the event loop for `passMs`, or no longer if that is 0. */
  keepBusy(passMs: number): void {
    const wasBusy = this.#passMs > 0
    this.#passMs = passMs
    if (!wasBusy) void this.#blockPasses()
  }

  /** Sleeps instead of computing, so that a busy member takes no CPU time from the others. */
  async #blockPasses(): Promise<void> {
    const neverNotified = new Int32Array(new SharedArrayBuffer(4))
    while (this.#passMs > 0) {
      Atomics.wait(neverNotified, 0, 0, this.#passMs)
      await nextPass()
    }
  }

  /** Like the users of a web server, this does not wait for earlier calls. So a slow store gets no less load. */
  async #makeCalls({ prefix, keys, putsPerSecond, valueBytes, timeoutMs }: Load): Promise<void> {
    const value = randomText(valueBytes)
    for (let count = 0; ; count++) {
      const dueMs = this.#nextDueMs
      if (dueMs > Date.now()) await sleep(dueMs - Date.now())
      const key = prefix + (count % keys)
      void this.#track({ method: 'put', key, dueMs }, async () => {
        const { revision } = await this.#db.put(key, value, { timeoutMs })
        return { revision }
      })
      void this.#track({ method: 'get', key, dueMs }, async () => {
        await this.#db.get(key, { timeoutMs })
        return {}
      })
      this.#nextDueMs += 1000 / putsPerSecond
    }
  }

  async #track(call: BegunCall, perform: () => Promise<Pick<EndedCall, 'revision'>>): Promise<void> {
    this.#pendingCalls.add(call)
    const outcome = await perform().catch((error: NodeJS.ErrnoException) => ({
      error: error.code ?? error.message,
    }))
    this.#pendingCalls.delete(call)
    this.#unreportedCalls.push({ ...call, ...outcome })
  }

  async #reportSamples(): Promise<void> {
    for (let count = 0; ; count++) {
      const liveBytes = count % SAMPLES_PER_COLLECTION === 0 ? measureLiveBytes() : undefined
      const { ready } = await this.#db.status()
      const [oldestCall] = this.#pendingCalls
      const endedBeforeMs = oldestCall?.dueMs ?? this.#nextDueMs
      this.#report({ isReady: ready, calls: this.#unreportedCalls.splice(0), endedBeforeMs, liveBytes })
      await sleep(SAMPLE_MS)
    }
  }
}

function measureLiveBytes(): number {
  gc()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}
