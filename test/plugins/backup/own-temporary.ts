import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/**
 * Gives this process a temporary directory of its own, deleted at its end. Nodes without a disk put backups there while they
 * are made, and a simulated node that is killed leaves its files behind.
 */
export function ownTemporary(): void {
  const dir = mkdtempSync(join(tmpdir(), 'concord-backup-'))
  // Other test files share this process, and one that gives up root must still reach its own files.
  chmodSync(dir, 0o755)
  process.env['TMPDIR'] = dir
  process.on('exit', () => rmSync(dir, { recursive: true, force: true }))
}
