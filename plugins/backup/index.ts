/**
 * Backup and restore. A backup is a consistent snapshot of all keys in a file, in a directory or a bucket, created on
 * request or by a schedule. A restore works in this cluster or in an empty one.
 */
import { type Context, definePlugin, untraced } from '../../core/plugin.ts'
import { checks } from './cli/checks.ts'
import { commands } from './cli/commands.ts'
import { withKey } from './format/key-file.ts'
import type { BackupMethods } from './methods.ts'
import { operations } from './operations.ts'
import { type BackupConfig, options } from './options.ts'
import { placeOf } from './targets/place-of.ts'
import { routesOf } from './routes.ts'
import { Schedule } from './schedule.ts'
import { Backups } from './service.ts'

export type { BackupInfo, BackupMethods, BackupReport, RestoreReport, RestoreRequest } from './methods.ts'
export type { BackupPlace, KeptFile } from './targets/place.ts'

/** The plugin. `plugins.backup` turns it on by its name; applications need not import it. */
export const backup = definePlugin({
  name: 'backup',
  version: '1.0.0',
  apiVersion: 1,
  options,
  after: ['audit-log', 'auth'],
  operations,
  commands,
  checks,
  async setup(ctx: Context, given: BackupConfig): Promise<Backups> {
    const config = await withKey(given, ctx.log)
    const backups = new Backups(ctx, config, await placeOf(ctx, config))
    const schedule = config.schedule === undefined ? undefined : new Schedule(ctx, backups, config)
    ctx.reports(() => {
      const next = schedule?.nextMs
      const planned =
        next === undefined ? {} : { next: new Date(next).toISOString(), skipped: schedule!.skipped }
      return { place: backups.place.name, ...backups.outcomes.report, ...planned }
    })
    ctx.onReady(() => {
      void schedule?.begin()
      if (schedule?.nextMs !== undefined) backups.outcomes.scheduled(schedule.nextMs)
      // If the storage place cannot be reached now, the first backup reports it.
      void untraced(() => backups.begin()).catch((error: unknown) => {
        if (!ctx.signal.aborted) ctx.log.warn({ err: error }, 'cannot list the backups')
      })
    })
    for (const route of routesOf(backups)) ctx.routes.add(route)
    ctx.onClose(() => {
      schedule?.close()
      backups.parts.close()
    })
    return backups
  },
})

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    backup: typeof backup
  }
  interface StoreOperations {
    /** Backup and restore of the whole cluster. */
    readonly backup: BackupMethods
  }
}
