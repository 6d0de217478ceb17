/** Refuses the configs in which the data, its backups or its audit log would vanish together with the node. */
import type { Tree } from '../load/layers.ts'
import type { CoreConfig } from '../types.ts'
import type { Refusal } from './findings.ts'

type Plugins = Readonly<Record<string, Tree | false>>

export const AUDIT_LOG_DIR = 'plugins.audit-log.dir'

export const NO_LASTING_DESTINATION: Refusal = {
  path: 'plugins.autopilot',
  message:
    'found no backup destination outside the data directory, so the store would be empty once all instances are replaced. Set plugins.backup.s3, or plugins.backup.dir to a directory that outlives the instances. If the data may be lost, set plugins.autopilot.ephemeral: true',
}

/**
 * Refuses `autopilot` if no plugin is there to keep its data. If there is one, only its setup shows whether it does, so
 * the node checks this again when it starts.
 *
 * @param usedPlugins the names of the plugins in `use`, any of which may keep the data.
 */
export function unkeptData(config: CoreConfig, plugins: Plugins, usedPlugins: readonly string[]): Refusal[] {
  const { autopilot } = plugins
  if (!autopilot || config.cluster === undefined) return []
  const mayBeLost = autopilot['ephemeral'] === true || config.storage === 'memory'
  const mayBeKept = hasDestination(plugins) || usedPlugins.some((name) => plugins[name])
  return mayBeLost || mayBeKept ? [] : [NO_LASTING_DESTINATION]
}

/** Backups that the node makes by itself are meant to outlive its disk, so they never go to the default directory. */
export function unnamedDestination(plugins: Plugins): Refusal[] {
  const { backup } = plugins
  if (!backup || hasDestination(plugins)) return []
  const option = ['schedule', 'afterChangeMs'].find((name) => backup[name] !== undefined)
  if (option === undefined) return []
  const message =
    'found no destination for these backups, and in the data directory they would be lost with the data. Set plugins.backup.dir to a directory on another disk, or set plugins.backup.s3'
  return [{ path: `plugins.backup.${option}`, message }]
}

function hasDestination({ backup }: Plugins): boolean {
  if (!backup) return false
  return (backup['dir'] ?? backup['s3'] ?? backup['place']) !== undefined
}

/**
 * Refuses an audit log without a directory if the store outlives the log's default place. That place is in the data
 * directory, or else temporary.
 *
 * @param hasAutopilot whether a plugin, such as `autopilot`, adds and removes the members of the cluster.
 */
export function unnamedAuditLog({ storage }: CoreConfig, plugins: Plugins, hasAutopilot: boolean): Refusal[] {
  const { 'audit-log': auditLog } = plugins
  if (!auditLog || auditLog['dir'] !== undefined) return []
  const refuse = (reason: string): Refusal[] => [
    {
      path: AUDIT_LOG_DIR,
      message: `found none, expected a directory, because ${reason}. Set it to a directory that outlives this process, and that no other process uses`,
    },
  ]
  if (storage !== 'memory' && storage.postgres !== undefined)
    return refuse('a node on PostgreSQL has no data directory for the audit log')
  // A store in memory that has no backups is meant to be lost.
  const isLasting = storage !== 'memory' || hasDestination(plugins)
  return hasAutopilot && isLasting ? refuse('with autopilot each deploy would erase the audit log') : []
}
