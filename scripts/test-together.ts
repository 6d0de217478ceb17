// Runs several test files in one process, each as a suite of its own.

import { createRequire, flushCompileCache } from 'node:module'
import { after, before, describe } from 'node:test'
import { recordUsage } from './test-cpu-time.ts'

const root = new URL('..', import.meta.url)
const require = createRequire(root)

/**
 * Loads a file within a suite, so that the hooks at its top level apply to it alone. That takes a synchronous `require`.
 * Resolves to false, with nothing loaded, if the file has a top-level `await`.
 */
function loadAsSuite(file: string): Promise<boolean> {
  return new Promise((resolve) => {
    void describe(file, () => {
      try {
        // Loading the sources counts for the folder.
        before(() => recordUsage(process.argv[1]!))
        require(`./${file}`)
        after(() => recordUsage(file))
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ERR_REQUIRE_ASYNC_MODULE') throw error
        resolve(false)
      } finally {
        resolve(true)
      }
    })
  })
}

/** @param files paths from the root. */
export async function runTogether(files: readonly string[]): Promise<void> {
  const isLoaded = await Promise.all(files.map(loadAsSuite))
  for (const file of files.filter((_, at) => !isLoaded[at])) await import(new URL(file, root).href)
  // Child processes need the compiled sources before this one ends.
  flushCompileCache()
}
