/** Reads and unpacks the files of this directory. Paths are relative to it. */
import assert from 'node:assert/strict'
import { globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import type { Examined } from '../../runtime/cli/offline/examine.ts'

const here = import.meta.dirname

export const textOf = (file: string): string => readFileSync(join(here, file), 'utf8')

/** Copies what was packed, with the permissions that a node gives its files. */
export function unpack(from: string, to: string): void {
  const files = globSync('**/*.gz', { cwd: join(here, from) })
  assert.ok(files.length >= 2, `${from} has an identity and a log`)
  for (const file of files) {
    const path = join(to, file.slice(0, -'.gz'.length))
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
    writeFileSync(path, gunzipSync(readFileSync(join(here, from, file))), { mode: 0o600 })
  }
}

/** As the earlier version said of the directory, by `concord fsck`. */
export function assertSame({ problems, log, loaded }: Examined, file: string): void {
  const expected = JSON.parse(textOf(file)) as {
    readonly state: object
    readonly log: { readonly entries: number; readonly lastTerm: number; readonly cleanStop: boolean }
  }
  assert.deepEqual(problems, [])
  assert.deepEqual(loaded?.state, expected.state, 'the same state, by its hash, too')
  const { entries, lastTerm, cleanStop } = expected.log
  assert.deepEqual(
    [log?.image.entries.length, log?.image.entries.at(-1)?.term, log?.cleanStop],
    [entries, lastTerm, cleanStop],
  )
}
