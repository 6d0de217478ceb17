/** Metrics of the process, with the same names as in other libraries for Node.js. */
import { readdir } from 'node:fs/promises'
import { getHeapStatistics } from 'node:v8'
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
  #residentBytes = 0

  /** Reads slow figures in the background, for the next page. */
  async poll(): Promise<void> {
    // Only Linux has this directory. Reading it opens one more descriptor.
    const open = await readdir('/proc/self/fd').catch(() => undefined)
    if (open !== undefined) this.#openFds = open.length - 1
  }

  write(page: Page): void {
    const { user, system } = process.cpuUsage()
    const heap = getHeapStatistics()
    try {
      this.#residentBytes = process.memoryUsage.rss()
    } catch {
      // On Linux this opens a file. A process without free descriptors needs its metrics most, so show the last figure.
    }
    page.family(processFamilies.cpu).add((user + system) / 1e6)
    page.family(processFamilies.resident).add(this.#residentBytes)
    page.family(processFamilies.started).add(startedAt)
    page.family(processFamilies.openFds).add(this.#openFds)
    page.family(processFamilies.heapTotal).add(heap.total_heap_size)
    page.family(processFamilies.heapUsed).add(heap.used_heap_size)
    page.family(processFamilies.external).add(heap.external_memory)
    page.family(processFamilies.version).add(1, `version="${process.version}"`)
  }
}
