/**
 * A web page for the cluster and its keys, at `/console` of the HTTP API. The page (app/) is a client of that API like
 * any other. The node only serves its files, and reports the figures that it shows.
 */
import { definePlugin, type Context } from '../../core/plugin.ts'
import { CallHistory } from './call-history.ts'
import type { ConsoleReport } from './report.ts'
import { pageRoutes } from './routes.ts'

/** The service behind `db.plugin('console')`. */
export interface ConsoleService {
  /** URL of the page, such as `http://127.0.0.1:4000/console`; undefined with `plugins.http.listen: false`. */
  readonly url: string | undefined
}

/** The plugin. `plugins.console` turns it on by its name; applications need not import it. */
export const consolePlugin = definePlugin({
  name: 'console',
  version: '1.0.0',
  apiVersion: 1,
  enables: ['http', 'event-stream'],
  setup(ctx: Context): ConsoleService {
    const http = ctx.plugin('http')
    const history = new CallHistory(ctx.clock)
    const catchUp = ctx.telemetry.onLater('call.finished', (call) => history.add(call))
    ctx.reportsToMembers((): ConsoleReport => {
      catchUp()
      return { atMs: ctx.clock.wallMs(), calls: history.samples(), disk: diskOf(ctx) }
    })
    for (const route of pageRoutes) ctx.routes.add(route)
    return Object.freeze({
      get url() {
        return http.url && `${http.url}/console`
      },
    })
  },
})

function diskOf(ctx: Context): ConsoleReport['disk'] {
  const { log, changes } = ctx.figures()
  const { diskBytes, snapshotBytes, volumeFreeBytes: freeBytes, volumeBytes } = log
  if (diskBytes === null || freeBytes === null || volumeBytes === null) return null
  return { dataBytes: diskBytes + (snapshotBytes ?? 0) + (changes?.bytes ?? 0), freeBytes, volumeBytes }
}

declare module '../../core/plugin.ts' {
  interface PluginRegistry {
    console: typeof consolePlugin
  }
}
