/** The `methods` of plugins in a client: where their code comes from, and whether the node has their plugin. */
import { ConcordError } from '../../core/errors.ts'
import { MethodRunner, type MethodSource, loadedMethods } from '../../core/host/client-methods.ts'
import type { BuiltinPlugins, ClientMethods, ClientPlugin, Log } from '../../core/plugin.ts'
import type { Clock, Entropy } from '../../core/ports.ts'
import { pluginIsOff } from '../../core/store/store-methods.ts'
import type { NodeHello } from '../protocol/messages.ts'

export interface RemoteMethodsParts {
  readonly clock: Clock
  readonly entropy: Entropy
  readonly builtins: BuiltinPlugins
  readonly use?: readonly ClientPlugin[] | undefined
  /** Creates the log, when the first method is called. */
  readonly createLog: () => Promise<Log>
}

/** One runner serves a client for its whole life, whichever nodes it connects to later. */
export function remoteMethods(hello: () => NodeHello, parts: RemoteMethodsParts): MethodRunner {
  const { clock, entropy, builtins, use = [], createLog } = parts
  const ofBuiltins = Object.entries(builtins).flatMap(([plugin, { methods }]): MethodSource[] => {
    if (methods === undefined) return []
    let loading: Promise<ClientMethods> | undefined
    const load = (): Promise<ClientMethods> => (loading ??= methods.load().then((module) => module.methods))
    // Another plugin of the node may have an operation or a method of such a name.
    const { operations = {}, methods: owners = {} } = hello()
    const names = methods.names.filter((name) => !operations[name] && (owners[name] ?? plugin) === plugin)
    return [{ plugin, names, load }]
  })
  const known = [...ofBuiltins, ...use.map(({ name, methods }) => loadedMethods(name, methods))]
  const sources = known.map((source) => checkedAtCall(source, hello))
  for (const [name, plugin] of Object.entries(hello().methods ?? {})) {
    if (!known.some(({ names }) => names.includes(name))) sources.push(withoutCode(name, plugin, builtins))
  }
  let log: Promise<Log> | undefined
  const logOf = async (plugin: string): Promise<Log> => (await (log ??= createLog())).child({ plugin })
  return new MethodRunner(sources, { clock, entropy, logOf })
}

function checkedAtCall(source: MethodSource, hello: () => NodeHello): MethodSource {
  const load: MethodSource['load'] = (name) => {
    checkOffered(name, source.plugin, hello())
    return source.load(name)
  }
  return { ...source, load }
}

/** A node of an earlier version lists no methods. Its operations show whether it has the plugin, which is all that methods need. */
function checkOffered(
  name: string,
  plugin: string,
  { methods, operations, offPlugins, version }: NodeHello,
): void {
  const hasPlugin = (listed: Readonly<Record<string, { readonly plugin: string }>> = {}): boolean =>
    Object.values(listed).some((operation) => operation.plugin === plugin)
  if (Object.values(methods ?? {}).includes(plugin) || hasPlugin(operations)) return
  if (methods !== undefined || hasPlugin(offPlugins?.operations))
    throw pluginIsOff(name, { plugin, isStream: false })
  const text = `db.${name} needs the plugin "${plugin}", which the node (version ${version}) does not have: upgrade the node`
  throw new ConcordError('UNSUPPORTED', text, { details: { plugin, operation: name } })
}

/** A method that the node lists, and whose code this client lacks. */
function withoutCode(name: string, plugin: string, builtins: BuiltinPlugins): MethodSource {
  const advice = Object.hasOwn(builtins, plugin)
    ? 'upgrade concord-kv in this program'
    : 'import the plugin and pass it: connect(target, { use: [plugin] })'
  const load = (): never => {
    const text = `db.${name} runs in the caller's process, which lacks the code of the plugin "${plugin}": ${advice}`
    throw new ConcordError('PLUGIN_UNKNOWN', text, { details: { plugin, operation: name } })
  }
  return { plugin, names: [name], load }
}
