/** Metrics of the process, with the same names as in other libraries for Node.js. */
import { readdir } from 'node:fs/promises'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { counter, gauge } from './family.ts'
import type { Page } from './page.ts'

/**
 * Families about the process, under the names that other libraries for Node.js use. `process: false` leaves them out.
 */
export const processFamilies = {
  cpu: counter('process_cpu_seconds_total', 'User and system CPU time of the process.'),
  resident: gauge('process_resident_memory_bytes', 'Resident memory of the process.'),
  started: gauge('process_start_time_seconds', 'When the process started, in Unix time.'),
  openFds: gauge(
    'process_open_fds',
    'Open file descriptors of the process; 0 where the platform does not report them.',
  ),
  heapTotal: gauge('nodejs_heap_size_total_bytes', 'Heap memory allocated by V8.'),
  heapUsed: gauge('nodejs_heap_size_used_bytes', 'Heap memory in use.'),
  external: gauge(
    'nodejs_external_memory_bytes',
    'Memory outside of the heap that is held by objects in it.',
  ),
  version: gauge('nodejs_version_info', 'Always 1; the label names the version of Node.js.', 'version'),
} as const

const startedAt = performance.timeOrigin / 1000

export class ProcessMetrics {
  #openFds = 0

  /** Reads slow figures in the background, for the next page. */
  async poll(): Promise<void> {
    // Only Linux has this directory. Reading it opens one more descriptor.
    const open = await readdir('/proc/self/fd').catch(() => [])
    this.#openFds = Math.max(0, open.length - 1)
  }

  write(page: Page): void {
    const { user, system } = process.cpuUsage()
    const { rss, heapTotal, heapUsed, external } = process.memoryUsage()
    page.family(processFamilies.cpu).add((user + system) / 1e6)
    page.family(processFamilies.resident).add(rss)
    page.family(processFamilies.started).add(startedAt)
    page.family(processFamilies.openFds).add(this.#openFds)
    page.family(processFamilies.heapTotal).add(heapTotal)
    page.family(processFamilies.heapUsed).add(heapUsed)
    page.family(processFamilies.external).add(external)
    page.family(processFamilies.version).add(1, `version="${process.version}"`)
  }
}

/** Time after which the older monitor is replaced. */
export const ROTATE_MS = 60_000

/** Resolution of the monitor's timer, which every measurement includes. */
const RESOLUTION_MS = 10

const QUANTILES = [0.5, 0.99, 1] as const

/**
 * Measures the delay of the event loop. Two monitors run for two minutes each, started a minute apart, and the older
 * one is reported: every scraper sees each long delay at least once, however many scrapers there are, and old delays
 * disappear.
 */
export class EventLoopDelay {
  #older = startMonitor()
  #newer = startMonitor()

  rotate(): void {
    this.#older.disable()
    this.#older = this.#newer
    this.#newer = startMonitor()
  }

  stop(): void {
    this.#older.disable()
    this.#newer.disable()
  }

  /** In seconds; 0 before the first measurement. */
  get quantiles(): readonly (readonly [quantile: number, seconds: number])[] {
    const monitor = this.#older
    return QUANTILES.map((quantile) => {
      const ns = monitor.count === 0 ? 0 : quantile === 1 ? monitor.max : monitor.percentile(quantile * 100)
      return [quantile, Math.max(0, ns / 1e6 - RESOLUTION_MS) / 1000]
    })
  }
}

function startMonitor(): ReturnType<typeof monitorEventLoopDelay> {
  const monitor = monitorEventLoopDelay({ resolution: RESOLUTION_MS })
  monitor.enable()
  return monitor
}
