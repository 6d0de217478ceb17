/**
 * Keeps the anchor of the audit log (see anchors.ts) in a file of the node's data directory, outside the log's own
 * directory. Unlike an anchor in the store, this one needs no quorum and takes no revision, so every node can save it,
 * also while it closes. And the command line can read it while the node is stopped.
 *
 * The file names the directory of its log, because a node that is given another `dir` begins another log. That path is
 * relative, so it stays right if the data directory is moved together with the log.
 */
import { readFile, rename, writeFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { retryWhileBusy } from '../../../engine/helpers/busy-files.ts'
import { isMissing } from '../files.ts'
import type { AnchorPlace } from './anchors.ts'
import type { Head } from './chain.ts'

/** The content of the file. */
interface FileAnchor extends Head {
  /** The directory of the log, relative to the data directory. */
  readonly log: string
}

export class AnchorFile implements AnchorPlace {
  readonly #path: string
  readonly #log: string

  constructor(dataDir: string, logDir: string) {
    // The name does not end in `.json`, because nodemon would restart the application at each anchor.
    this.#path = join(dataDir, 'audit.anchor')
    this.#log = relative(dataDir, logDir)
  }

  /** Returns undefined if the file is missing or damaged, or belongs to another log. Rejects if it cannot be read. */
  async read(): Promise<Head | undefined> {
    const text = await readFile(this.#path, 'utf8').catch((error: Error) =>
      isMissing(error) ? '' : Promise.reject(error),
    )
    const { log, seq, hash } = fieldsIn(text)
    const isOfThisLog = log === this.#log && typeof seq === 'number' && typeof hash === 'string'
    return isOfThisLog ? { seq, hash } : undefined
  }

  /** Replaces the file in one step. A power cut may bring back the previous anchor, which the log still matches. */
  async write({ seq, hash }: Head): Promise<void> {
    const anchor: FileAnchor = { log: this.#log, seq, hash }
    const draft = `${this.#path}.tmp`
    await writeFile(draft, `${JSON.stringify(anchor)}\n`, { mode: 0o600, flush: true })
    await retryWhileBusy(() => rename(draft, this.#path))
  }
}

function fieldsIn(text: string): Partial<FileAnchor> {
  try {
    return { ...(JSON.parse(text) as object) }
  } catch {
    return {}
  }
}
