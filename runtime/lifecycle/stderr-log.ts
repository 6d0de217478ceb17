/**
 * Writes log lines to stderr in such a way that stderr can never stop a node. The volume behind stderr may be full,
 * and the reader of a pipe may stall or go away. pino's own stream would then repeat its write for ever, and
 * `process.stderr` would block or throw its error into the application.
 *
 * Lines wait in a bounded queue, and the thread pool writes them. A line is dropped if the queue is full, or if stderr
 * refuses it. A full pipe is no refusal, so its lines wait. Waiting lines do not keep the process alive. Instead they are
 * written synchronously when the process exits.
 */
import { write, writeSync } from 'node:fs'
import { sleep, waitAtMost } from '../../core/base/time.ts'
import { systemPorts } from '../system/system-ports.ts'

export const STDERR = 2
/** Lines are joined into chunks of this size. A longer line is a chunk of its own. */
const CHUNK_BYTES = 16 * 1024
const MAX_QUEUED_BYTES = 8 * 1024 * 1024
/** The pause before a full pipe is tried again. */
const PAUSE_MS = 10
/** The longest wait for stderr when a store closes. Lines that are left stay in the queue. */
const DRAIN_MS = 250
/** The longest wait for a full pipe when the process exits. Lines that are left are lost. */
const EXIT_MS = 1000

class StderrLog {
  readonly #chunks: Buffer[] = []
  #queuedBytes = 0
  #writing: Promise<void> | undefined
  #isExiting = false
  #exitLeftMs = EXIT_MS

  constructor() {
    // On first access, Node.js makes a pipe non-blocking. A write that blocks would keep the process from exiting.
    // That can still happen on Windows, or after a child process has inherited the pipe, which makes it blocking again.
    void process.stderr
    process.on('exit', () => {
      this.#isExiting = true
      // Let a write in the thread pool finish first, so that the lines stay in order.
      if (this.#writing !== undefined) this.#pauseExit()
      this.#writeAtExit()
    })
  }

  write(line: string): void {
    const bytes = Buffer.from(line)
    if (this.#queuedBytes + bytes.length > MAX_QUEUED_BYTES) return
    this.#queuedBytes += bytes.length
    const fits = (this.#chunks.at(-1)?.length ?? Infinity) + bytes.length <= CHUNK_BYTES
    this.#chunks.push(fits ? Buffer.concat([this.#chunks.pop()!, bytes]) : bytes)
    if (this.#isExiting) this.#writeAtExit()
    else this.#writing ??= Promise.resolve().then(() => this.#writeInBackground())
  }

  /** Resolves when the queue is empty, or after `DRAIN_MS`. */
  async drained(): Promise<void> {
    if (this.#writing !== undefined) await waitAtMost(systemPorts.clock, DRAIN_MS, this.#writing)
  }

  async #writeInBackground(): Promise<void> {
    while (this.#chunks.length > 0) {
      const chunk = this.#takeChunks()
      const done = await new Promise<number>((resolve, reject) => {
        write(STDERR, chunk, (error, written) => (error === null ? resolve(written) : reject(error)))
      }).catch((error: unknown) => bytesToDrop(chunk, error))
      this.#keepRest(chunk, done)
      if (done === 0) await sleep(systemPorts.clock, PAUSE_MS, { keepAlive: false })
    }
    this.#writing = undefined
  }

  /**
   * Takes the bytes for one write from the queue. Only one write ends in each pass of the event loop, so writes must
   * grow with the queue to keep up with a busy process. They never take all of a long queue: if the process exits
   * during a write, the part that did not fit into a pipe is lost.
   */
  #takeChunks(): Buffer {
    const first = this.#chunks.shift()!
    if (first.length > CHUNK_BYTES) return first
    return Buffer.concat([first, ...this.#chunks.splice(0, Math.floor(this.#chunks.length / 16))])
  }

  #writeAtExit(): void {
    while (this.#chunks.length > 0 && this.#exitLeftMs > 0) {
      const chunk = this.#chunks.shift()!
      let done: number
      try {
        done = writeSync(STDERR, chunk)
      } catch (error) {
        done = bytesToDrop(chunk, error)
      }
      this.#keepRest(chunk, done)
      if (done === 0) this.#pauseExit()
    }
  }

  /** Puts a chunk back into the queue, without its first `done` bytes. */
  #keepRest(chunk: Buffer, done: number): void {
    this.#queuedBytes -= done
    if (done < chunk.length) this.#chunks.unshift(chunk.subarray(done))
  }

  #pauseExit(): void {
    this.#exitLeftMs -= PAUSE_MS
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PAUSE_MS)
  }
}

/** After a failed write, the whole chunk is dropped, unless the error only means that a pipe is full. */
const bytesToDrop = (chunk: Buffer, error: unknown): number =>
  ['EAGAIN', 'EBUSY'].includes((error as { code: string }).code) ? 0 : chunk.length

let shared: StderrLog | undefined

/** Returns the queue that all logs of this thread share. The first call adds a listener for the exit, which stays. */
export const stderrLog = (): StderrLog => (shared ??= new StderrLog())
