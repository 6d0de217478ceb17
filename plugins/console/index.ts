/**
 * A web page for the cluster and its keys, at `/console` of the HTTP API. The page (app/) is a client of that API like
 * any other. The node serves its files, reports the figures that it shows, and lists and saves keys for it.
 */
import { definePlugin, type Context } from '../../engine/plugin.ts'
import { CallHistory } from './call-history.ts'
import { listNames } from './list-names.ts'
import type { ConsoleReport } from './report.ts'
import { permissionsIn, permissionsRoute } from './permissions.ts'
import { pageRoutes } from './routes.ts'
import { saveRoute } from './save.ts'
import { type ConsoleService, serviceOf } from './service.ts'

export type { ConsoleService } from './service.ts'

/** The plugin. `plugins.console` turns it on by its name; applications need not import it. */
export const consolePlugin = definePlugin({
  name: 'console',
  version: '1.0.0',
  apiVersion: 1,
  enables: ['http', 'event-stream'],
  after: ['auth'],
  operations: { 'console.keys': listNames },
  setup(ctx: Context): ConsoleService {
    const http = ctx.plugin('http')
    const history = new CallHistory(ctx.clock)
    const catchUp = ctx.telemetry.onLater('call.finished', (call) => history.add(call))
    ctx.reportsToMembers((): ConsoleReport => {
      catchUp()
      const { role, voterSets } = ctx.figures().raft
      const change = role === 'leader' && voterSets.length > 1 && { voterSets }
      return { atMs: ctx.clock.wallMs(), calls: history.samples(), disk: diskOf(ctx), ...change }
    })
    const permissionsOf = permissionsIn(ctx)
    for (const route of [...pageRoutes, permissionsRoute(permissionsOf), saveRoute]) ctx.routes.add(route)
    return serviceOf(http, permissionsOf)
  },
})

function diskOf(ctx: Context): ConsoleReport['disk'] {
  const { log, changes } = ctx.figures()
  const { diskBytes, snapshotBytes, volumeFreeBytes: freeBytes, volumeBytes } = log
  if (diskBytes === null || freeBytes === null || volumeBytes === null) return null
  return { dataBytes: diskBytes + (snapshotBytes ?? 0) + (changes?.bytes ?? 0), freeBytes, volumeBytes }
}

// Not in `PluginRegistry`, because an application's plugin named `console` replaces this one, and declares its type there.
declare module '../../engine/private-interfaces/fallback-methods.ts' {
  interface FallbackPlugins {
    console: typeof consolePlugin
  }
}
