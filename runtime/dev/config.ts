/**
 * The config of one of several nodes on one machine, made from the user's own: its name, its directory and
 * its cluster are replaced, and the ports of plugins are shifted. Everything else is as written, in the
 * active mode.
 */
import { dirname, join } from 'node:path'
import type { Environment } from '../config/load/environment.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { isPlainObject, type Tree } from '../config/load/layers.ts'
import { readConfig } from '../config/load/read-file.ts'
import { resolveRaw } from '../config/resolve.ts'
import type { BuiltinPlugins } from '../../core/plugin.ts'
import type { DevNode } from './messages.ts'

/** Environment variables for the user's own node, which do not apply to these. */
const NOT_OURS = /^CONCORD_(?:NODE_ID|DATA_DIR|STORAGE|STORAGE_POSTGRES_\w+|SHARED|CLUSTER_\w+)$/

/** @throws what loadConfig does. */
export async function configOf(
  node: DevNode,
  env: Environment,
  builtins: BuiltinPlugins,
): Promise<ResolvedConfig> {
  const { file, mode, at } = node
  const cwd = process.cwd()
  const written = file === undefined ? {} : await readConfig(file)
  const config = await resolveRaw({
    values: oursIn(written, node),
    file,
    baseDir: file === undefined ? cwd : dirname(file),
    cwd,
    mode,
    env: Object.fromEntries(Object.entries(env).filter(([name]) => !NOT_OURS.test(name))),
    builtins,
    noConfig: false,
  })
  const plugins = Object.entries(config.plugins).map(
    ([name, options]) => [name, withOwnDirectory(name, shifted(options, at), node.name)] as const,
  )
  return { ...config, plugins: Object.fromEntries(plugins) }
}

/** The user's config, with this node's identity in place of any that it, or one of its modes, has. */
function oursIn(written: Tree, { name, dir, members, secret }: DevNode): Tree {
  const { storage, env, ...rest } = written
  const modes = isPlainObject(env)
    ? Object.entries(env).map(([mode, section]) => [
        mode,
        isPlainObject(section) ? without(section) : section,
      ])
    : undefined
  return {
    ...rest,
    ...(modes === undefined ? { env } : { env: Object.fromEntries(modes) as Tree }),
    node: { id: name },
    shared: false,
    storage: { ...(isPlainObject(storage) ? storage : {}), dir, postgres: undefined },
    cluster: { name: 'dev', members, listen: '127.0.0.1:0', secret },
  }
}

/** A section of a mode without the identity of a node. */
function without({ storage, ...rest }: Tree): Tree {
  const others = Object.fromEntries(
    Object.entries(rest).filter(([key]) => !['node', 'shared', 'cluster'].includes(key)),
  )
  if (!isPlainObject(storage)) return others
  const kept = Object.fromEntries(
    Object.entries(storage).filter(([key]) => key !== 'dir' && key !== 'postgres'),
  )
  return { ...others, storage: kept }
}

/** Only one node can lock the directory of an audit log, so each gets a subdirectory. */
function withOwnDirectory<Options extends Readonly<Record<string, unknown>> | false>(
  plugin: string,
  options: Options,
  node: string,
): Options {
  if (plugin !== 'audit-log' || options === false || typeof options['dir'] !== 'string') return options
  return { ...options, dir: join(options['dir'], node) }
}

/** The convention is that a plugin's option `port` is one to listen on. */
function shifted<Options extends Readonly<Record<string, unknown>> | false>(
  options: Options,
  by: number,
): Options {
  if (options === false || typeof options['port'] !== 'number' || options['port'] === 0) return options
  return { ...options, port: options['port'] + by }
}
