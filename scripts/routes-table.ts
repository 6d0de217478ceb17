// The tables of routes in docs/http.md, from the routes that a node with all built-in plugins serves.

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { definePlugin, type JsonSchema, type OfferedRoute, type Route } from '../engine/plugin.ts'
import { pathOf } from '../plugins/http/openapi/openapi.ts'
import { builtins } from '../plugins/index.ts'
import { open } from '../runtime/index.ts'
import { cell } from './marked-block.ts'

/** The page describes these parameters once, for all routes. */
const COMMON: ReadonlySet<string> = new Set(['timeout_ms', 'consistency', 'forward', 'guard'])

/** One table for the routes of `http` itself, and one for each other plugin. The console's routes are internal. */
export async function routesTables(): Promise<string> {
  const byPlugin = Map.groupBy(await offeredRoutes(), ({ plugin }) => plugin)
  const others = [...byPlugin.keys()].filter((plugin) => plugin !== 'http' && plugin !== 'console').toSorted()
  const tables = ['http', ...others].map((plugin) => {
    const heading = plugin === 'http' ? 'The store and the node' : `The plugin \`${plugin}\``
    const rows = byPlugin.get(plugin)!.map(({ route }) => rowOf(route))
    return `### ${heading}\n\n| route | what it does | fields |\n|---|---|---|\n${rows.join('\n')}`
  })
  return tables.join('\n\n')
}

function rowOf(route: Route): string {
  const fields = [...new Set([route.query, route.body].flatMap(fieldsOf))]
  if (route.hasStream === true) fields.push('a file as the body')
  return `| \`${route.method} ${pathOf(route)}\` | ${cell(route.summary)} | ${fields.join(', ')} |`
}

const fieldsOf = (schema: JsonSchema | undefined): string[] =>
  Object.keys(schema?.['properties'] ?? {})
    .filter((name) => !COMMON.has(name))
    .map((name) => `\`${name}\``)

/** Plugins add routes in their `setup`, so this opens a node: in memory, and without a port. */
async function offeredRoutes(): Promise<readonly OfferedRoute[]> {
  let routes: readonly OfferedRoute[] = []
  const reader = definePlugin({
    name: 'route-reader',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.onReady(() => void (routes = [...ctx.routes.all])),
  })
  const dir = await mkdtemp(join(tmpdir(), 'concord-routes-'))
  try {
    const db = await open({
      storage: 'memory',
      log: { level: 'silent' },
      use: [reader],
      plugins: {
        ...Object.fromEntries([...Object.keys(builtins), reader.name].map((name) => [name, true])),
        'audit-log': { dir: join(dir, 'audit') },
        backup: { dir: join(dir, 'backups') },
        http: { listen: false },
        prometheus: { listen: false },
        // It has no route, and would install a tracer for the whole process.
        otel: false,
      },
    })
    await db.close()
    return routes
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}
