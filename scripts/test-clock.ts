/**
 * The clock of the tests: it leaves out the time in which they could not run, so that a busy machine ends no deadline.
 * - The time that a thread has waited for a core does not count. Only Linux tells it.
 * - No gap between two readings counts as more than `MAX_GAP_MS`.
 *
 * A test process, its threads and its child processes share one clock, through the file that `TEST_CLOCK` names. With a
 * clock each, their wall clocks would drift apart, and a lease could outlive the election of another leader.
 * test-timers.ts puts the clock behind `setTimeout`, `performance.now` and `Date`.
 */
import fs from 'node:fs'
import { join } from 'node:path'

const MAX_GAP_MS = 100
/** An idle thread reads the clock this often, so that its sleep counts in full. */
const TICK_MS = 50
/** Readings within this time of an update make no system call. The clocks of two threads differ by no more. */
const UPDATE_MS = 2
/** The share of a gap that always counts: a wait for a core may lie before the gap, which another thread has begun. */
const MIN_SHARE = 0.05
/** With `--pauses`, all threads that share a clock stand still for `PAUSE_MS` of each `PAUSE_PERIOD_MS`. */
const PAUSE_MS = 1500
const PAUSE_PERIOD_MS = 3500

// The numbers in the file. Every thread writes the first two, and only the test process the others.
/** The real monotonic time of the last update. */
const UPDATED_AT = 0
/** The time of this clock at that update. */
const NOW = 1
/** The wall clock, minus `NOW`. */
const WALL_OFFSET = 2
/** 1 while all time counts. */
const IS_REAL = 3
/** The real monotonic time from which pauses are counted; 0 without pauses. */
const PAUSES_FROM = 4

// Tests replace these, to count calls or to inject faults.
const { openSync, readSync, writeSync } = fs
const realWallMs = Date.now
const uptimeMs = performance.now.bind(performance)
const originMs = Number(process.hrtime.bigint()) / 1e6 - uptimeMs()
/** The same in all processes of the machine. */
const realMs = (): number => originMs + uptimeMs()

function openIfPossible(path: string, flags: string): number | undefined {
  try {
    return openSync(path, flags)
  } catch {
    return undefined
  }
}

export class TestClock {
  /** Undefined in a process that cannot open the file, such as one of another user: it has a clock of its own. */
  readonly #file: number | undefined
  readonly #schedstat =
    process.platform === 'linux' ? openIfPossible('/proc/thread-self/schedstat', 'r') : undefined
  readonly #text = Buffer.alloc(80)
  readonly #shared = Float64Array.of(realMs(), 0, realWallMs(), 0, 0)
  readonly #ticks = setInterval(() => this.monotonicMs(), TICK_MS).unref()
  #updatedAtMs = -Infinity
  #updatedNowMs = 0
  #waitedMs = this.#readWaitedMs()
  #highestMs = 0

  /** Joins the clock in the file, or starts one if the file is empty. */
  constructor(file: number | undefined) {
    this.#file = file
    if (file !== undefined && readSync(file, this.#shared, { position: 0 }) === 0) {
      if (process.env['TEST_PAUSES'] !== undefined) this.#shared[PAUSES_FROM] = realMs()
      this.#write(UPDATED_AT, PAUSES_FROM)
    }
  }

  /**
   * For a process that outlives its test, and works only while a test waits for it. Its ticks would make the pauses of all later
   * tests count in full, such as a collection of garbage.
   */
  stopTicking(): void {
    clearInterval(this.#ticks)
  }

  monotonicMs(): number {
    if (realMs() - this.#updatedAtMs >= UPDATE_MS) this.#update()
    // A thread may also lose its core right here; the next update judges that time.
    const sinceMs = Math.min(realMs() - this.#updatedAtMs, UPDATE_MS)
    return (this.#highestMs = Math.max(this.#highestMs, this.#updatedNowMs + sinceMs))
  }

  wallMs(): number {
    return Math.floor(this.monotonicMs() + this.#shared[WALL_OFFSET]!)
  }

  /** Sets the wall clock to that of the system, which dates the files. To an open node that looks like a suspended machine. */
  catchUp(): void {
    this.#shared[WALL_OFFSET] = realWallMs() - this.monotonicMs()
    this.#write(WALL_OFFSET, WALL_OFFSET)
  }

  /** While it is real, all time counts and there are no pauses. */
  setReal(isReal: boolean): void {
    this.#update()
    this.#shared[IS_REAL] = Number(isReal)
    this.#write(IS_REAL, IS_REAL)
  }

  #update(): void {
    const shared = this.#shared
    this.#read()
    const isReal = shared[IS_REAL] === 1
    if (!isReal && shared[PAUSES_FROM] !== 0) this.#maybePause()
    const atMs = realMs()
    const waitedMs = this.#readWaitedMs()
    // Threads write without a lock, so the file may be older than this thread's own update.
    const [fromAtMs, fromMs] =
      shared[UPDATED_AT]! > this.#updatedAtMs
        ? [shared[UPDATED_AT]!, shared[NOW]!]
        : [this.#updatedAtMs, this.#updatedNowMs]
    const gapMs = Math.max(0, atMs - fromAtMs)
    const ranMs = Math.max(gapMs - (waitedMs - this.#waitedMs), gapMs * MIN_SHARE)
    const countedMs = isReal ? gapMs : Math.min(ranMs, MAX_GAP_MS)
    this.#waitedMs = waitedMs
    shared[UPDATED_AT] = this.#updatedAtMs = atMs
    shared[NOW] = this.#updatedNowMs = Math.max(fromMs + countedMs, this.#highestMs)
    this.#write(UPDATED_AT, NOW)
  }

  #maybePause(): void {
    const leftMs = PAUSE_PERIOD_MS - ((realMs() - this.#shared[PAUSES_FROM]!) % PAUSE_PERIOD_MS)
    if (leftMs > PAUSE_MS) return
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, leftMs)
    this.#read()
  }

  /** How long this thread has waited for a core, in all. */
  #readWaitedMs(): number {
    if (this.#schedstat === undefined) return 0
    const length = readSync(this.#schedstat, this.#text, { position: 0 })
    return Number(this.#text.toString('latin1', 0, length).split(' ')[1]) / 1e6
  }

  #read(): void {
    if (this.#file !== undefined) readSync(this.#file, this.#shared, { position: 0 })
  }

  #write(first: number, last: number): void {
    const size = Float64Array.BYTES_PER_ELEMENT
    if (this.#file !== undefined)
      writeSync(this.#file, this.#shared, first * size, (last - first + 1) * size, first * size)
  }
}

/** PostgreSQL, Chromium and the other tools keep real time, and a node must agree with them. */
const WITH_TOOLS = /\btest\Wsystem\Wtools\W/
/** The value of `TEST_CLOCK` in those tests. */
const NONE = 'none'

function clockOfThisThread(): TestClock | undefined {
  const { TEST_CLOCK, TEST_RUN_DIR, NODE_TEST_CONTEXT } = process.env
  if (TEST_CLOCK !== undefined)
    return TEST_CLOCK === NONE ? undefined : new TestClock(openIfPossible(TEST_CLOCK, 'r+'))
  // NODE_TEST_CONTEXT is not set in the runner's own process.
  if (TEST_RUN_DIR === undefined || NODE_TEST_CONTEXT === undefined) return undefined
  const path = WITH_TOOLS.test(process.argv[1]!) ? NONE : join(TEST_RUN_DIR, `${process.pid}.clock`)
  process.env['TEST_CLOCK'] = path
  return path === NONE ? undefined : new TestClock(openSync(path, 'w+'))
}

/** Undefined where the real clock applies: in the tests with tools, and outside of scripts/test.ts. */
export const testClock: TestClock | undefined = clockOfThisThread()
