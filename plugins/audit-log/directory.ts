/** The directory of a node's audit log. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ConcordError } from '../../engine/plugin.ts'
import type { AuditConfig } from './options.ts'

/** The configured directory; by default `audit` in the node's data directory. */
export function directoryOf(config: Pick<AuditConfig, 'dir'>, dataDir: string | undefined): string {
  if (config.dir !== undefined) return config.dir
  if (dataDir !== undefined) return join(dataDir, 'audit')
  throw new ConcordError(
    'CONFIG_INVALID',
    'plugins.audit-log.dir: found none, expected a directory, because a node in memory or on PostgreSQL has no data directory. For the temporary log of a running node, use --dir with the directory that its status shows',
  )
}

const directories = new Set<string>()

const removeAll = (): void => {
  for (const dir of directories) {
    // The thread that writes the log still runs, and may create files meanwhile.
    try {
      rmSync(dir, { recursive: true, force: true, maxRetries: 5, retryDelay: 1 })
    } catch {} // what is left is in a temporary directory
  }
}

/**
 * A temporary directory for the log of a node in memory. It is removed when the node is closed, or else
 * when the process exits.
 */
export function makeTemporary(): string {
  if (directories.size === 0) process.on('exit', removeAll)
  const dir = mkdtempSync(join(tmpdir(), 'concord-audit-'))
  directories.add(dir)
  return dir
}

/** Removes the directory if `makeTemporary` created it. */
export function removeTemporary(dir: string): void {
  if (!directories.delete(dir)) return
  rmSync(dir, { recursive: true, force: true })
  if (directories.size === 0) process.off('exit', removeAll)
}
