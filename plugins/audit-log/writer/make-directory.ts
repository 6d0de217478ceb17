/**
 * Creates the directory of the log. Like `makeDirectory` for plugins, but synchronous, and without loading core in the
 * writer thread.
 */
import { mkdirSync, statSync } from 'node:fs'
import { dirname } from 'node:path'

/** Level by level: the option `recursive` of Node.js loops forever where no directory can be created, as in /proc. */
export function makeLogDirectory(dir: string): void {
  if (isDirectory(dir)) return
  const parent = dirname(dir)
  if (parent !== dir) makeLogDirectory(parent)
  try {
    mkdirSync(dir, { mode: 0o700 })
  } catch (error) {
    // Another process may have created it first.
    if (!isDirectory(dir)) throw error
  }
}

function isDirectory(path: string): boolean {
  try {
    return statSync(path).isDirectory()
  } catch {
    return false
  }
}
