// Decides which methods the reference has, and in which sections.

import type { AnyDefinition } from '../../engine/plugin-host/definition.ts'
import { builtins } from '../../plugins/index.ts'
import { type Declaration, type Source, type Sources, ownMembers } from './declarations.ts'
import { type Method, addedMethods, functionOf, isMethod, methodOf } from './methods.ts'
import type { Operations } from './operations.ts'

export interface Section {
  readonly title: string
  readonly introduction: string
  readonly methods: readonly Method[]
}

const ENTRY = 'runtime/index.ts'

/** The interfaces of the core, and the expression on which a user calls them. */
const INTERFACES = [
  // The store's own docstring names an interface that only authors of plugins need.
  {
    type: 'Store',
    title: 'The store',
    receiver: 'db',
    text: 'Every value that the store returns is a copy.',
  },
  {
    type: 'Concord',
    title: 'The node',
    receiver: 'db',
    note: '`open` returns such a node, unless the config has `shared` or `thread`.',
  },
  {
    type: 'Shared',
    title: 'A shared node',
    receiver: 'shared',
    note: 'See [`shared`](shared.md) and [`thread`](thread.md).',
  },
  {
    type: 'Remote',
    title: 'A client',
    receiver: 'client',
    note: '`connect` returns such a client. See [Clients](clients.md).',
  },
  { type: 'Transaction', title: 'In a transaction', receiver: 'tx' },
  {
    type: 'LocalReads',
    title: 'Local reads',
    receiver: 'db.local',
    note: 'They are not available with `connect()`, or with the config options `shared` and `thread`, because the node may run elsewhere.',
  },
  { type: 'Cluster', title: 'The cluster', receiver: 'db.cluster' },
]

/** The built-in plugins that have methods: their pages, and the interface of `db.plugin(name)` if applications use that. */
const PLUGINS: readonly { name: string; pages: string; service?: string; note?: string }[] = [
  {
    name: 'event-stream',
    pages: '[watches](watch.md), [mirrors](guides/feature-flags.md) and [the history](history.md)',
    service: 'EventStream',
  },
  {
    name: 'coordination',
    pages:
      '[locks](guides/locks.md), [elections](guides/leader-election.md), [schedules](guides/schedules.md), [rate limits](guides/rate-limits.md) and [service discovery](guides/service-discovery.md)',
  },
  { name: 'cache', pages: '[the cache](guides/cache.md)' },
  { name: 'query', pages: '[queries](query.md)', service: 'QueryService' },
  {
    name: 'auth',
    pages: '[tokens and roles](auth.md)',
    service: 'AuthService',
    note: "The methods of `db.plugin('auth')` need no token.",
  },
  { name: 'backup', pages: '[backups](backup.md)' },
  { name: 'audit-log', pages: '[the audit log](audit.md)' },
  { name: 'compression', pages: '[compression](compression.md)', service: 'CompressionService' },
  { name: 'console', pages: '[the console](console.md)', service: 'ConsoleService' },
  { name: 'http', pages: '[the HTTP API](http.md)', service: 'HttpService' },
  { name: 'prometheus', pages: '[metrics](metrics.md)', service: 'PrometheusService' },
  { name: 'otel', pages: '[tracing](tracing.md)', service: 'OtelService' },
]

/**
 * Calls that serve a plugin's own methods, routes or pages, or other plugins. The reference leaves them out.
 * A test requires every other call to have a section.
 */
export const INTERNAL_CALLS: readonly string[] = [
  ...['publish', 'subscribe', 'send', 'position', 'receive'].map((name) => `db.pubsub.${name}`),
  ...['get', 'keys', 'countUncached', 'begin', 'set', 'delete', 'deleteMany', 'invalidate', 'clear'].map(
    (name) => `db.caches.${name}`,
  ),
  ...['enqueue', 'wait', 'renew'].map((name) => `db.locks.${name}`),
  'db.serviceInstances.renew',
  'db.schedules.renew',
  'db.schedules.runAndWait',
  'db.audit.heartbeat',
  'db.console.keys',
  ...['enabled', 'figures'].map((name) => `db.plugin('event-stream').${name}`),
  ...['hadTokens', 'awaitsFirstToken', 'idOf', 'judgeRestore', 'prefixesOf'].map(
    (name) => `db.plugin('auth').${name}`,
  ),
]

/** The files in which plugins add to the interfaces of the core. */
export const pluginEntries = (sources: Sources): Source[] =>
  PLUGINS.map(({ name }) => sources(`plugins/${name}/index.ts`))

/** A type that the core, the contract of plugins or a built-in plugin exports. */
export function exportedType(sources: Sources, name: string): Declaration {
  const entries = [sources(ENTRY), sources('engine/plugin.ts'), ...pluginEntries(sources)]
  const declaration = entries.map((entry) => entry.find(name)).find((found) => found !== undefined)
  if (declaration === undefined) throw new Error(`found no type ${name}`)
  return declaration
}

export async function sectionsOf(sources: Sources): Promise<Section[]> {
  const entry = sources(ENTRY)
  const opening = {
    title: 'Opening a store',
    introduction:
      "Import both functions with `import { open, connect } from 'concord-kv'`. [Config](config.md) lists the options of `open`.",
    // The declared signature of `open` is mostly the means by which TypeScript infers its result.
    methods: [
      {
        ...functionOf(entry, 'open'),
        signatures: ['open(config?, act?: { acceptLoss? }): Promise<Concord | Shared>'],
      },
      functionOf(entry, 'connect'),
    ],
  }
  const core = INTERFACES.map(({ type, title, receiver, text, note = '' }) => {
    const declaration = interfaceIn(entry, type)
    const introduction = text ?? `${declaration.docstring} ${note}`
    return { title, introduction, methods: membersAsMethods(receiver, declaration) }
  })
  const plugins = PLUGINS.map(async ({ name, pages, service, note = '' }) => ({
    title: `Plugin ${name}`,
    introduction: `These methods need the plugin \`${name}\`. See ${pages}. ${note}`,
    methods: [
      ...storeMethods(sources(`plugins/${name}/index.ts`), await operationsOf(name)),
      ...(service === undefined ? [] : membersAsMethods(`db.plugin('${name}')`, interfaceIn(entry, service))),
    ].filter(({ path }) => !INTERNAL_CALLS.includes(path)),
  }))
  return [opening, ...core, ...(await Promise.all(plugins))]
}

function interfaceIn(source: Source, name: string): Declaration {
  const declaration = source.find(name)
  if (declaration?.node.type !== 'TSInterfaceDeclaration') throw new Error(`found no interface ${name}`)
  return declaration
}

/** Fields get a heading too, except those that have a section of their own. */
function membersAsMethods(receiver: string, declaration: Declaration): Method[] {
  return ownMembers(declaration)
    .filter(
      (member) =>
        isMethod(member) || !INTERFACES.some((one) => one.receiver === `${receiver}.${member.name}`),
    )
    .map(({ name, source, nodes }) => methodOf(`${receiver}.${name}`, source, nodes))
}

async function operationsOf(name: string): Promise<Operations> {
  const module = (await builtins[name]!()) as Record<string, AnyDefinition | undefined>
  return Object.values(module).find((one) => one?.name === name)?.operations ?? {}
}

function storeMethods(source: Source, operations: Operations): Method[] {
  const typed = ['StoreOperations', 'FallbackMethods']
    .flatMap((name) => source.additionsTo(name))
    .flatMap((one) => addedMethods('db', one, operations))
  // `db.lock` comes before the group `db.locks`.
  return typed.toSorted((a, b) => a.path.split('.').length - b.path.split('.').length)
}
