/** Verifies the chain across all files, one line at a time. */
import { ChainCheck, type Known } from './chain-check.ts'
import { listFiles } from '../files.ts'
import type { AuditReport } from '../methods.ts'
import { linesOf } from '../reader/read-lines.ts'

/** @param keys the keys that may have signed entries. */
export async function verify(dir: string, keys: readonly string[], known: Known = {}): Promise<AuditReport> {
  const check = new ChainCheck(keys, known)
  let rest = ''
  for (const file of await listFiles(dir)) {
    // Only the newest file may end with an incomplete entry.
    if (rest !== '') check.take(rest)
    rest = ''
    check.enter(file)
    for await (const piece of linesOf(file.path)) {
      for (const line of piece.lines) check.take(line)
      ;({ rest } = piece)
    }
  }
  return check.report(rest)
}
