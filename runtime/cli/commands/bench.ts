/**
 * `concord bench`: measures the throughput and latency of a running node.
 *
 * A number of callers (`--clients`) share one client. Each caller makes one call after another until the time is up.
 * The calls go round 1,000 keys, and are puts, gets, or a mix of both. Every response is checked: a put must return a
 * revision (the number of the write), and a get must return bytes of the right length. Failed calls are counted by
 * their error code, are left out of the latencies, and make the command fail after it has printed its result.
 *
 * The node may hold real data, so the keys have a random prefix and are deleted at the end. They also have a TTL, so
 * that they expire if the run is interrupted.
 */
import { isUint8Array } from 'node:util/types'
import type { RemoteStore } from '../../client/remote-store.ts'
import { ConcordError } from '../../../core/errors.ts'
import { BATCH_LIMIT } from '../../../engine/calls/store/internal.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { type Cli, seconds, whole } from '../cli.ts'
import { CliError, COMMAND } from '../failure.ts'
import { withNode } from '../connection.ts'
import { facts } from '../text.ts'

const KEYS = 1000
/** Keys of an interrupted run expire this long after its planned end. */
const LEFT_SECONDS = 600
const MAX_CLIENTS = 256
const PROGRESS_MS = 500
/** In `mixed`, one call in this many is a write. */
const WRITE_EVERY = 10
const KINDS = ['put', 'get', 'mixed'] as const
type Kind = (typeof KINDS)[number]

export interface BenchFlags {
  readonly duration?: string | undefined
  readonly clients?: string | undefined
  readonly valueSize?: string | undefined
}

interface Plan {
  readonly kind: Kind
  readonly durationMs: number
  readonly clients: number
  readonly value: Uint8Array
  readonly prefix: string
  /** The TTL of the keys, in seconds. */
  readonly ttl: number
}

export async function bench(cli: Cli, rawKind: string | undefined, flags: BenchFlags): Promise<void> {
  const plan = planOf(rawKind, flags)
  const { build } = await import('hdr-histogram-js')
  await withNode(cli, async (node) => {
    const histogram = build({ numberOfSignificantValueDigits: 3 })
    const load = new Load(node, plan, (micros) => histogram.recordValue(Math.max(1, micros)))
    try {
      if (plan.kind !== 'put') await load.fill()
      await load.run((done) => cli.progress(`${done} operations`))
    } finally {
      cli.progress()
      await load.clean()
    }
    // Returns a percentile in ms. The histogram counts microseconds in buckets, and reports the upper end of a bucket.
    // That may be more than the slowest call took, so it is capped at the maximum.
    const millis = (percentile: number): number =>
      Math.min(histogram.getValueAtPercentile(percentile), histogram.maxValue) / 1000
    const result = {
      kind: plan.kind,
      clients: plan.clients,
      valueBytes: plan.value.length,
      seconds: load.tookMs / 1000,
      operations: load.done,
      operationsPerSecond: Math.round((load.done * 1000) / load.tookMs),
      latencyMs: {
        p50: millis(50),
        p90: millis(90),
        p99: millis(99),
        p999: millis(99.9),
        max: histogram.maxValue / 1000,
      },
      errors: Object.fromEntries(load.errors),
    }
    cli.show(result, () => describe(result))
    if (load.errors.size === 0) return
    const failed = [...load.errors].map(([code, count]) => `${count} × ${code}`).join(', ')
    throw new CliError('CHECK_FAILED', `calls failed: ${failed}`, `${COMMAND} doctor${cli.targetFlags}`)
  })
}

function planOf(rawKind: string | undefined, flags: BenchFlags): Plan {
  const kind = rawKind ?? 'mixed'
  if (!(KINDS as readonly string[]).includes(kind)) {
    throw new CliError('USAGE', `found ${JSON.stringify(kind)}, expected ${KINDS.join(', ')}`)
  }
  const duration = seconds('--duration', flags.duration ?? '10s')
  const clients = whole('--clients', flags.clients ?? '16')
  if (clients < 1 || clients > MAX_CLIENTS) {
    throw new CliError('USAGE', `--clients: found ${clients}, expected 1 to ${MAX_CLIENTS}`)
  }
  return {
    kind: kind as Kind,
    durationMs: duration * 1000,
    clients,
    value: new Uint8Array(whole('--value-size', flags.valueSize ?? '256')).fill(120),
    prefix: `concord-bench/${systemPorts.entropy.id()}/`,
    ttl: duration + LEFT_SECONDS,
  }
}

/** One run of the benchmark. `done` counts the calls that have succeeded, and `errors` the others, by error code. */
class Load {
  done = 0
  tookMs = 0
  readonly errors = new Map<string, number>()
  readonly #node: RemoteStore
  readonly #plan: Plan
  /** Records the latency of a successful call. */
  readonly #took: (micros: number) => void
  /** The number of the next call, across all callers. It selects the key, and in `mixed` also the kind of call. */
  #next = 0

  constructor(node: RemoteStore, plan: Plan, took: (micros: number) => void) {
    this.#node = node
    this.#plan = plan
    this.#took = took
  }

  /** Writes all keys before the measurement, so that every get finds a value. */
  async fill(): Promise<void> {
    const { value, ttl } = this.#plan
    const keys = Array.from({ length: KEYS }, (_, at) => this.#key(at))
    const step = this.#step()
    for (let at = 0; at < keys.length; at += step) {
      await this.#node.putMany(keys.slice(at, at + step).map((key) => ({ key, value, ttl })))
    }
  }

  async run(onProgress: (done: number) => void): Promise<void> {
    const { clock } = systemPorts
    const fromMs = clock.monotonicMs()
    const untilMs = fromMs + this.#plan.durationMs
    const timer = setInterval(() => onProgress(this.done), PROGRESS_MS)
    try {
      await Promise.all(Array.from({ length: this.#plan.clients }, () => this.#client(untilMs)))
    } finally {
      clearInterval(timer)
      this.tookMs = clock.monotonicMs() - fromMs
    }
  }

  /** Runs one caller until `untilMs`. It sends its next call when the previous call has completed. */
  async #client(untilMs: number): Promise<void> {
    const { clock } = systemPorts
    for (let nowMs = clock.monotonicMs(); nowMs < untilMs;) {
      try {
        await this.#call(this.#next++)
        const thenMs = clock.monotonicMs()
        this.#took(Math.round((thenMs - nowMs) * 1000))
        this.done++
        nowMs = thenMs
      } catch (error) {
        if (!ConcordError.is(error)) throw error
        this.errors.set(error.code, (this.errors.get(error.code) ?? 0) + 1)
        // Pause after an error. A refused call may return at once, so the loop would otherwise spin.
        await new Promise((resolve) => void setTimeout(resolve, 10))
        nowMs = clock.monotonicMs()
      }
    }
  }

  async #call(n: number): Promise<void> {
    const { kind, value, ttl } = this.#plan
    const key = this.#key(n % KEYS)
    if (kind === 'put' || (kind === 'mixed' && n % WRITE_EVERY === 0)) {
      const { revision } = await this.#node.put(key, value, { ttl })
      if (!(revision > 0)) throw new ConcordError('INTERNAL', `put ${key}: revision ${revision}`)
      return
    }
    const storedValue = await this.#node.get(key)
    if (!isUint8Array(storedValue) || storedValue.length !== value.length) {
      throw new ConcordError('INTERNAL', `get ${key}: the value differs from the one that was put`)
    }
  }

  /** Deletes the keys. `BATCH_LIMIT` gives the maximum number of keys that the node accepts in one call. */
  async clean(): Promise<void> {
    const keys = Array.from({ length: KEYS }, (_, at) => this.#key(at))
    const batch = this.#node[BATCH_LIMIT]
    for (let at = 0; at < keys.length; at += batch) await this.#node.deleteMany(keys.slice(at, at + batch))
  }

  /**
   * Returns how many values `fill` sends in one `putMany`: as many as fit in 1 MiB and in the node's limit on a batch,
   * but at least one. Each entry is counted as 64 bytes more than its value.
   */
  #step(): number {
    const { value } = this.#plan
    return Math.max(1, Math.min(this.#node[BATCH_LIMIT], Math.floor((1024 * 1024) / (value.length + 64))))
  }

  #key(n: number): string {
    return `${this.#plan.prefix}${n}`
  }
}

interface Result {
  readonly kind: Kind
  readonly clients: number
  readonly valueBytes: number
  readonly seconds: number
  readonly operations: number
  readonly operationsPerSecond: number
  readonly latencyMs: Readonly<Record<'p50' | 'p90' | 'p99' | 'p999' | 'max', number>>
}

function describe(result: Result): string {
  const { latencyMs } = result
  const latency = Object.entries(latencyMs).map(([name, ms]) => `${name} ${ms.toFixed(2)}`)
  return facts([
    ['load', `${result.kind}, ${result.clients} callers, values of ${result.valueBytes} bytes`],
    ['done', `${result.operations} in ${result.seconds.toFixed(1)} s`],
    ['rate', `${result.operationsPerSecond} a second`],
    ['latency', `${latency.join(', ')} ms`],
  ])
}
