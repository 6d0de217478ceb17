// Counts the results of a run for our reporters, because the counts of node:test can make a bad run look good:
// - A suite that fails outside of its tests is no failure there. That happens to a file that cannot be loaded.
// - A file in which no test has run counts as one passed test, for example when `--test-name-pattern` matches nothing.
// - A file without tests passes if it shares its process, because it is only an empty suite there (test-together.ts).
// - A process that exits with 0 in the middle of its tests passes.

import { relative, resolve } from 'node:path'
import type { TestEvent } from 'node:test/reporters'

/** This file defines the suites that stand for test files. No run with a pattern for the names of tests uses it. */
const TOGETHER = resolve(import.meta.dirname, 'test-together.ts')

export class Tally {
  passed = 0
  skipped = 0
  #failed = 0
  /** The files whose process has started, and has neither reported its totals nor failed. */
  readonly #unfinished = new Set<string>()
  /** The files that share a process and define no test. */
  readonly #empty: string[] = []
  /** The number of results, skipped ones included, when the latest entry at the top level of a process had ended. */
  #earlierResults = 0

  add({ type, data }: TestEvent): void {
    // node:test represents each process as a test that has the name of its file.
    const isProcess = (name: string, file: string | undefined): boolean => resolve(name) === file
    if (type === 'test:dequeue' && isProcess(data.name, data.file)) {
      this.#unfinished.add(data.file!)
    } else if (type === 'test:summary' && data.file !== undefined) {
      this.#unfinished.delete(resolve(data.file))
    } else if (type === 'test:pass' && !isProcess(data.name, data.file)) {
      if (data.skip !== undefined || data.todo !== undefined) this.skipped++
      else if (data.details.type !== 'suite') this.passed++
    } else if (type === 'test:fail') {
      if (isProcess(data.name, data.file)) this.#unfinished.delete(data.file!)
      if (data.todo !== undefined) this.skipped++
      else if (!failsByItsSubtests(data.details.error)) this.#failed++
    }
    if ((type === 'test:pass' || type === 'test:fail') && data.nesting === 0) {
      // A suite is reported right after its tests, so the count has not grown if it has none.
      const results = this.passed + this.skipped + this.#failed
      if (data.file === TOGETHER && results === this.#earlierResults) this.#empty.push(data.name)
      this.#earlierResults = results
    }
  }

  /** The failures for which node:test has no event. Ask at the end of the run. */
  silentFailures(): string[] {
    const found = [...this.#unfinished].map(
      (file) => `the process of ${relative('', file)} has no tests, or has ended before they did`,
    )
    for (const file of this.#empty) found.push(`${file} defines no test`)
    if (this.passed + this.#failed + found.length > 0) return found
    return [
      `no test has run: ${this.skipped > 0 ? 'all were skipped' : 'none matches the given files and patterns'}`,
    ]
  }

  get failed(): number {
    return this.#failed + this.silentFailures().length
  }
}

/** Such a failure only repeats that of a subtest. */
export const failsByItsSubtests = (error: Error): boolean =>
  'failureType' in error && error.failureType === 'subtestsFailed'
