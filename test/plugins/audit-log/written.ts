/** Logs that are written without a node, for tests of the files alone. */
import type { writeSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Batch, BatchBuilder, type Entry } from '../../../plugins/audit-log/writer/batch.ts'
import { LogWriter, type WriterOptions } from '../../../plugins/audit-log/writer/log-writer.ts'

export const NOON = Date.UTC(2026, 0, 31, 12)
export const DAY_MS = 86_400_000

export function writerFor(
  dir: string,
  options: Partial<WriterOptions> = {},
  write?: typeof writeSync,
): LogWriter {
  const defaults = {
    node: 'n1',
    rotateBytes: 1e9,
    retentionDays: 90,
    plainKeys: true,
    key: undefined,
    nowMs: NOON,
  }
  return new LogWriter({ dir, ...defaults, ...options }, write)
}

const PUT = {
  operation: 'put',
  code: 'OK',
  outcome: undefined,
  user: 'token:t1',
  via: 'client',
  within: undefined,
  target: undefined,
}

/** Puts of these keys. */
export const puts = (keys: readonly string[], atMs = NOON): Entry[] =>
  keys.map((key, at) => ({ kind: PUT, atMs, revision: at + 1, keys: key, extra: undefined }))

export function batchOf(entries: readonly Entry[]): Batch {
  const builder = new BatchBuilder(entries.length)
  for (const { kind, atMs, revision, keys, extra } of entries) builder.add(kind, atMs, revision, keys, extra)
  return builder.take()
}

/** Changes the lines of a file, like an editor. */
export async function edit(
  dir: string,
  name: string,
  change: (lines: string[]) => readonly string[],
): Promise<void> {
  const path = join(dir, name)
  const lines = (await readFile(path, 'utf8')).split('\n').slice(0, -1)
  await writeFile(
    path,
    change(lines)
      .map((line) => `${line}\n`)
      .join(''),
  )
}
