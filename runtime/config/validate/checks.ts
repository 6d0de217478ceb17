/** Checks that involve several options: bounds between them, names that must match. */
import { isLoopback, parseAddress } from '../../../engine/helpers/address.ts'
import type { CoreConfig } from '../types.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { type Layer, type Tree, isPlainObject, sourceOf, valueAt } from '../load/layers.ts'
import type { Option } from '../options.ts'
import { unreplacedIn } from './odd-paths.ts'
import { asUnset, describe, placeOf, type Problem } from './problems.ts'

/** How far two monotonic clocks may drift apart within one lease: an election has to wait that much longer. */
export const DRIFT_MS = 15

/** Finds options that are promises, which their schemas would accept as empty objects. */
export function problemsOfPromises(
  values: Tree,
  sources: ReadonlyMap<string, Layer>,
  at: readonly string[] = [],
): Problem[] {
  return Object.entries(values).flatMap(([name, value]) => {
    const keys = [...at, name]
    if (isPlainObject(value)) return problemsOfPromises(value, sources, keys)
    if (!isThenable(value)) return []
    const path = keys.join('.')
    return [{ path: placeOf(path, sourceOf(sources, path)), message: `found ${describe(value)}` }]
  })
}

/**
 * Problems between options of a config whose defaults are filled in.
 *
 * @param isManaged a plugin manages the members, so the defaults of instance-defaults.ts apply.
 */
export function checkTogether(
  config: CoreConfig,
  sources: ReadonlyMap<string, Layer>,
  plugins: Readonly<Record<string, Tree | false>>,
  isManaged: boolean,
): Problem[] {
  const problems: Problem[] = []
  const wrong = (path: string, message: string) =>
    problems.push({ path: placeOf(path, sourceOf(sources, path)), message })
  const unset = (path: string, message: string) =>
    problems.push(asUnset({ path: placeOf(path, sourceOf(sources, path)), message }))
  const { raft, snapshot, limits, cluster } = config

  if (raft.leaseMs < 2 * raft.heartbeatMs) {
    wrong(
      'raft.leaseMs',
      `expected at least twice raft.heartbeatMs (${raft.heartbeatMs}), found ${raft.leaseMs}`,
    )
  }
  if (raft.electionTimeoutMs < raft.leaseMs + DRIFT_MS) {
    const { electionTimeoutMs, leaseMs } = raft
    wrong(
      'raft.electionTimeoutMs',
      `expected at least ${DRIFT_MS} more than raft.leaseMs (${leaseMs}), found ${electionTimeoutMs}`,
    )
  }
  if (snapshot.keepBytes > snapshot.logBytes) {
    const { keepBytes, logBytes } = snapshot
    wrong('snapshot.keepBytes', `expected at most snapshot.logBytes (${logBytes}), found ${keepBytes}`)
  }
  if (limits.queueBytes < limits.valueBytes) {
    const { queueBytes, valueBytes } = limits
    wrong('limits.queueBytes', `expected at least limits.valueBytes (${valueBytes}), found ${queueBytes}`)
  }
  if (config.shared && config.storage === 'memory') {
    wrong(
      'shared',
      "expected false with storage: 'memory', because processes share a node through its directory; found true",
    )
  }
  for (const path of config.shared ? randomPorts(config, plugins) : []) {
    wrong(
      path,
      'expected a fixed port with shared: true, because port 0 would change at each takeover; found 0',
    )
  }
  if (cluster === undefined) return problems

  const isOfSeveral = Object.keys(cluster.members ?? {}).length > 1 || (cluster.expect ?? 1) > 1
  const isInstance = isManaged && cluster.members === undefined
  if (isOfSeveral && !isInstance && !sources.has('node.id')) {
    const names = Object.keys(cluster.members ?? {}).join(', ')
    const known = names === '' ? 'different on each node' : `cluster.members has ${names}`
    unset('node.id', `expected the name of this node (${known}), found none`)
  }
  if ((cluster.members === undefined) === (cluster.expect === undefined)) {
    const found = cluster.members === undefined ? 'neither' : 'both'
    wrong('cluster', `expected either members or expect, who founds the cluster; found ${found}`)
  }
  const { discovery } = cluster
  const finds = discovery !== undefined && (discovery.dns !== undefined || discovery.multicast)
  for (const name of discovery?.dns ?? []) {
    if (!/:/.test(name) || /^[^:]+:(?!0$)\d{1,5}$/.test(name)) continue
    wrong('cluster.discovery.dns', `expected the name of a service or host:port, found "${name}"`)
  }
  if (cluster.expect !== undefined && !finds) {
    wrong(
      'cluster.discovery',
      `expected dns or multicast${isInstance ? '' : ' with cluster.expect'}, how nodes find each other; found none`,
    )
  }
  if (isInstance && !sources.has('cluster.listen') && !isWildcard(cluster.listen)) {
    unset(
      'cluster.secret',
      'expected the secret of all instances, found none. Without it or cluster.tls, set cluster.listen',
    )
  }
  const findsAddress = isInstance && !cluster.listen.endsWith(':0')
  const hasAddress = cluster.members !== undefined || cluster.advertise !== undefined || findsAddress
  if (!hasAddress && isWildcard(cluster.listen)) {
    unset('cluster.advertise', `expected, since other nodes cannot reach this node at ${cluster.listen}`)
  }
  const isFounder = cluster.members === undefined || Object.hasOwn(cluster.members, config.node.id)
  if (!isFounder && cluster.advertise === undefined) {
    const report = sources.has('node.id') ? wrong : unset
    report(
      'cluster.members',
      `expected this node, whose node.id is "${config.node.id}", among the founders, or cluster.advertise, the address of a node that joins them`,
    )
  }
  for (const { member, other, address } of sharedAddresses(cluster.members ?? {})) {
    wrong(`cluster.members.${member}`, `expected an address of its own, found that of "${other}", ${address}`)
  }
  for (const [member, address] of Object.entries({ ...cluster.members, '': cluster.listen })) {
    const port = Number(address.slice(address.lastIndexOf(':') + 1))
    const path = member === '' ? 'cluster.listen' : `cluster.members.${member}`
    if (port > 65_535 || (port === 0 && member !== ''))
      wrong(path, `expected a port of 1 to 65535, found ${port}`)
  }
  if (cluster.secret !== undefined && cluster.tls !== undefined) {
    wrong('cluster', 'has both secret and tls; peers authenticate by one of them')
  }
  const open = cluster.secret === undefined && cluster.tls === undefined && !cluster.insecure
  if (open && !isLoopback(parseAddress(cluster.listen)?.host ?? '')) {
    unset(
      'cluster.listen',
      `${cluster.listen} is not a loopback address; set cluster.secret, cluster.tls or insecure: true`,
    )
  }
  return problems
}

/** The options that let the system choose a port. By convention, a plugin listens on its option `port`. */
function randomPorts({ cluster }: CoreConfig, plugins: Readonly<Record<string, Tree | false>>): string[] {
  const names = Object.keys(plugins).filter((name) => valueAt(plugins, [name, 'port']) === 0)
  const ofPeers = cluster?.listen.endsWith(':0') === true ? ['cluster.listen'] : []
  return [...ofPeers, ...names.map((name) => `plugins.${name}.port`)]
}

/** The members that have the address of an earlier one. */
function sharedAddresses(
  members: Readonly<Record<string, string>>,
): { readonly member: string; readonly other: string; readonly address: string }[] {
  const all = Object.entries(members)
  return all.flatMap(([member, address], at) => {
    const [other] =
      all.slice(0, at).find((earlier) => earlier[1].toLowerCase() === address.toLowerCase()) ?? []
    return other === undefined ? [] : [{ member, other, address }]
  })
}

const isWildcard = (address: string): boolean =>
  /^(?:0\.0\.0\.0|\[::\]):/.test(address) || address.endsWith(':0')

/** Warnings about valid options that have no effect, or that keep the members of a cluster apart. */
export function warningsOf(config: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  return [...uselessInterval(config, sources), ...unreachable(config, sources)]
}

/** The default of `cluster.listen` is right only for a single member, on loopback, and behind a mapped port. */
function unreachable({ node, cluster }: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  const address = cluster?.advertise ?? cluster?.members?.[node.id]
  const own = address === undefined ? undefined : parseAddress(address)
  if (cluster === undefined || own === undefined || sources.has('cluster.listen')) return []
  if (isWildcard(cluster.listen)) return []
  const isNear = isLoopback(own.host)
  const isAlone = Object.keys(cluster.members ?? {}).length === 1
  if (isAlone || (isNear && own.port === parseAddress(cluster.listen)?.port)) return []
  const listen = isNear ? address : `0.0.0.0:${own.port}`
  return [
    `cluster.listen has its default, ${cluster.listen}, but the other members connect to this node at ${address}. Write listen: '${listen}'`,
  ]
}

function uselessInterval({ storage }: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  const source = sources.get('storage.intervalMs')
  if (storage === 'memory' || storage.postgres !== undefined) return []
  if (source === undefined || storage.fsync === 'interval') return []
  return [`${placeOf('storage.intervalMs', source)} has no effect: storage.fsync is "${storage.fsync}"`]
}

/** Warnings about secrets that are nothing but a reference, which anyone could guess. */
export function unreplacedSecrets(
  values: Tree,
  options: readonly Option[],
  sources: ReadonlyMap<string, Layer>,
): string[] {
  return options.flatMap(({ path, keys, secret, variable }) => {
    const texts = secret ? [valueAt(values, keys)].flat().filter((one) => typeof one === 'string') : []
    const value = texts.map(unreplacedIn).find((found) => found?.isWhole)?.reference
    if (value === undefined) return []
    const advice = variable === undefined ? '' : `. Leave the option out, and set the variable ${variable}`
    return [
      `${placeOf(path, sources.get(path))}: nothing replaces ${value}: that text itself is the secret${advice}`,
    ]
  })
}
