// Renames and deletions for the scripts. On Windows a virus scanner opens files that were just written, and these wait for it.

import { rename, rm } from 'node:fs/promises'
import { retryWhileBusy } from '../engine/helpers/busy-files.ts'

export const move = (from: string, to: string): Promise<void> => retryWhileBusy(() => rename(from, to))

/** Deletes a file, a link or a folder, if it exists. */
export const remove = (path: string): Promise<void> =>
  retryWhileBusy(() => rm(path, { recursive: true, force: true }))
