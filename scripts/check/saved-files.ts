// Notices the files that a contributor saves, for `npm run check -- --watch`.

import { watch } from 'node:fs'
import { join, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

const WATCHED = ['core', 'engine', 'plugins', 'runtime', 'test', 'docs']
/** An editor or a formatter writes several files, or one in several steps. */
const SETTLE_MS = 200
/** Excludes the swap and backup files of editors. */
const SAVED_FILE = /\/[^./][^/]*\.(?:[cm]?[jt]sx?|jsonl?|css|html|md|txt|ya?ml)$/

/** Starts to watch. Each call of the returned function waits for a save, and gives the files saved since the last call. */
export function savedFiles(root: string): () => Promise<string[]> {
  const saved = new Set<string>()
  let wake = (): void => {}
  for (const folder of WATCHED) {
    watch(join(root, folder), { recursive: true }, (_, name) => {
      const file = `${folder}/${name?.replaceAll(sep, '/')}`
      if (!SAVED_FILE.test(file)) return
      saved.add(file)
      wake()
    })
  }
  return async () => {
    if (saved.size === 0) await new Promise<void>((resolve) => (wake = resolve))
    await sleep(SETTLE_MS)
    const files = [...saved]
    saved.clear()
    return files
  }
}
