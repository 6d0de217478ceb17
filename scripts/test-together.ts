// Runs several test files in one process, one after the other.

import { flushCompileCache } from 'node:module'
import { describe } from 'node:test'
import { testClock } from './test-clock.ts'
import { recordUsage } from './test-cpu-time.ts'

const root = new URL('..', import.meta.url)

/**
 * Each file is loaded within a suite of its own, when the one before has ended. So the hooks at its top level apply to it
 * alone, and it may start a server there.
 *
 * @param files paths from the root.
 */
export async function runTogether(files: readonly string[]): Promise<void> {
  for (const file of files) {
    testClock?.catchUp()
    await describe(file, async () => {
      await import(new URL(file, root).href)
      // Child processes need the compiled sources before this one ends.
      flushCompileCache()
    })
    recordUsage(file)
  }
}
