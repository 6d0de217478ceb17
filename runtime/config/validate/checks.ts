/**
 * Finds the mistakes in a config that a schema does not catch. Most of them involve several options. For example,
 * `raft.leaseMs: 100` and `raft.heartbeatMs: 80` are each valid, but a lease must last at least two heartbeats.
 *
 * A `Problem` makes the config invalid. A `Finding` leaves it valid, but may keep a node from starting.
 *
 * The checks share the parameter `sources`. It maps the path of each option that the user has set to where it was set:
 * in the config itself, in a section such as `env.production`, or by an environment variable. An option without an
 * entry has its default. `placeOf` adds that origin to the path in a message.
 */
import { isAddress, isLoopback, parseAddress } from '../../../engine/helpers/address.ts'
import type { CoreConfig } from '../types.ts'
import { isThenable } from '../../../core/base/guards.ts'
import { type Layer, type Tree, isPlainObject, sourceOf, stringsIn, valueAt } from '../load/layers.ts'
import type { Place } from '../marks.ts'
import type { Option } from '../options.ts'
import { filesIn, type WithStorage } from '../storage.ts'
import { problemOfBuildOutput } from './build-output.ts'
import type { Finding, Refusal } from './findings.ts'
import { isProduction } from './modes.ts'
import { unreplacedIn } from '../../../engine/helpers/odd-paths.ts'
import { asUnset, describe, placeOf, type Problem, written } from './problems.ts'

/**
 * How far the monotonic clocks of two nodes may drift apart during one lease. A lease is the time in which a leader may
 * answer reads without asking the other nodes. No new leader may be elected in that time, so the election timeout must
 * exceed the lease by this margin.
 */
export const DRIFT_MS = 15

/**
 * Finds options that are promises, as after a forgotten `await`. A schema that expects an object would accept a promise
 * as an empty one.
 */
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
 * Checks that the options fit together. The defaults must already be filled in.
 *
 * @param hasAutopilot whether a plugin, such as `autopilot`, adds and removes the members of the cluster.
 */
export function checkTogether(
  config: CoreConfig,
  sources: ReadonlyMap<string, Layer>,
  plugins: Readonly<Record<string, Tree | false>>,
  hasAutopilot: boolean,
): Problem[] {
  const problems: Problem[] = []
  const wrong = (path: string, message: string) =>
    problems.push({ path: placeOf(path, sourceOf(sources, path)), message })
  // Like `wrong`, for a problem that an environment variable could solve, such as a missing secret. See `asUnset`.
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
  // With `shared`, several processes open one data directory. One of them runs the node, and another takes over when
  // that process ends.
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

  // A cluster is created by its "founders". Either `members` lists them by name and address, or `expect` gives their
  // number, and they find each other through `discovery`.
  const isOfSeveral = Object.keys(cluster.members ?? {}).length > 1 || (cluster.expect ?? 1) > 1
  // This node is an "instance" if a plugin manages the members and the config does not list them. All instances run
  // with the same config. Each takes its name and address from its machine, so the config need not state them.
  const isInstance = hasAutopilot && cluster.members === undefined
  if (isOfSeveral && !isInstance && !sources.has('node.id')) {
    const names = Object.keys(cluster.members ?? {}).join(', ')
    const hint = names === '' ? 'different on each node' : `cluster.members has ${names}`
    unset('node.id', `expected the name of this node (${hint}), found none`)
  }
  if ((cluster.members === undefined) === (cluster.expect === undefined)) {
    const foundText = cluster.members === undefined ? 'neither' : 'both'
    wrong('cluster', `expected either members or expect, who founds the cluster; found ${foundText}`)
  }
  const { discovery } = cluster
  const finds = discovery !== undefined && (discovery.dns !== undefined || discovery.multicast)
  for (const name of discovery?.dns ?? []) {
    // Accept a name without a colon, or `host:port` with a port other than 0.
    if (!/:/.test(name) || (isAddress(name) && !name.startsWith('['))) continue
    wrong('cluster.discovery.dns', `expected the name of a service or host:port, found "${name}"`)
  }
  if (cluster.expect !== undefined && !finds) {
    wrong(
      'cluster.discovery',
      `expected dns or multicast${isInstance ? '' : ' with cluster.expect'}, how nodes find each other; found none`,
    )
  }
  // If `cluster.listen` is not set, an instance with a secret or TLS listens on all interfaces. An instance with
  // neither listens on loopback, where other machines cannot reach it. Report that case as a missing secret.
  if (isInstance && !sources.has('cluster.listen') && !isWildcard(cluster.listen)) {
    unset(
      'cluster.secret',
      'expected the secret of all instances, found none. Without it or cluster.tls, set cluster.listen',
    )
  }
  // The other nodes need an address at which to reach this one. `cluster.listen` cannot serve as that address if it is
  // a wildcard. An instance finds its own IP address, but still needs a fixed port.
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
  // Port 0 is allowed only in `cluster.listen`, because no other node could connect to it.
  for (const [member, address] of Object.entries(cluster.members ?? {}))
    if (!isAddress(address)) wrong(`cluster.members.${member}`, addressProblem(address))
  if (cluster.advertise !== undefined && !isAddress(cluster.advertise))
    wrong('cluster.advertise', addressProblem(cluster.advertise))
  if (parseAddress(cluster.listen) === undefined) wrong('cluster.listen', addressProblem(cluster.listen))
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

/**
 * Returns the paths of the options with port 0, which lets the system choose a port. By convention, a plugin that
 * listens has an option named `port`.
 */
function randomPorts({ cluster }: CoreConfig, plugins: Readonly<Record<string, Tree | false>>): string[] {
  const names = Object.keys(plugins).filter((name) => valueAt(plugins, [name, 'port']) === 0)
  const ofPeers = cluster?.listen.endsWith(':0') === true ? ['cluster.listen'] : []
  return [...ofPeers, ...names.map((name) => `plugins.${name}.port`)]
}

/** Finds members with the same address. In each result, `member` repeats the address of the earlier member `other`. */
function sharedAddresses(
  members: Readonly<Record<string, string>>,
): { readonly member: string; readonly other: string; readonly address: string }[] {
  const all = Object.entries(members)
  return all.flatMap(([member, address], at) => {
    const [earlierMember] =
      all.slice(0, at).find((earlier) => earlier[1].toLowerCase() === address.toLowerCase()) ?? []
    return earlierMember === undefined ? [] : [{ member, other: earlierMember, address }]
  })
}

/**
 * Whether a listening address means "all interfaces" or "any port", so that it does not tell others where to connect.
 */
const isWildcard = (address: string): boolean =>
  /^(?:0\.0\.0\.0|\[::\]):/.test(address) || address.endsWith(':0')

/** Warns about valid options that have no effect, or that may keep the other members from reaching this node. */
export function warningsOf(config: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  return [...uselessInterval(config, sources), ...unreachable(config, sources)]
}

/**
 * Warns if the other members probably cannot reach this node. For example, they connect to `10.0.0.5:4100`, but
 * `cluster.listen` still has its default, which is on loopback without a secret or TLS. This is not an error, because port forwarding may
 * connect the two addresses. A cluster with a single member gets no warning.
 */
function unreachable({ node, cluster }: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  const address = cluster?.advertise ?? cluster?.members?.[node.id]
  const endpoint = address === undefined ? undefined : parseAddress(address)
  if (cluster === undefined || endpoint === undefined || sources.has('cluster.listen')) return []
  if (isWildcard(cluster.listen)) return []
  const isNear = isLoopback(endpoint.host)
  const isAlone = Object.keys(cluster.members ?? {}).length === 1
  if (isAlone || (isNear && endpoint.port === parseAddress(cluster.listen)?.port)) return []
  const listen = isNear ? address : `0.0.0.0:${endpoint.port}`
  return [
    `cluster.listen has its default, ${cluster.listen}, but the other members connect to this node at ${address}. Write listen: '${listen}'`,
  ]
}

/** Warns if `storage.intervalMs` is set although `storage.fsync` is not 'interval'. */
function uselessInterval({ storage }: CoreConfig, sources: ReadonlyMap<string, Layer>): string[] {
  const source = sources.get('storage.intervalMs')
  if (storage === 'memory' || storage.postgres !== undefined) return []
  if (source === undefined || storage.fsync === 'interval') return []
  return [`${placeOf('storage.intervalMs', source)} has no effect: storage.fsync is "${storage.fsync}"`]
}

/** In production, refuses a data directory that nobody has named. The default lies in the folder that a deploy replaces. */
export function unnamedDirectory(
  config: WithStorage,
  sources: ReadonlyMap<string, Layer>,
  mode: string | undefined,
): Refusal[] {
  const dir = filesIn(config)?.dir
  if (dir === undefined || sources.has('storage.dir') || !isProduction(mode)) return []
  const message = `expected a directory in production, found none. The default is ${dir}, which a deploy may delete. Set storage.dir to a directory that outlives deploys, and move any data there`
  return [asUnset({ path: 'storage.dir', message })]
}

/** Refuses a directory for the data or the backups that the next build would delete. */
export function directoriesInBuildOutput(
  config: WithStorage,
  sources: ReadonlyMap<string, Layer>,
  plugins: Readonly<Record<string, Tree | false>>,
): Refusal[] {
  const directories = {
    'storage.dir': filesIn(config)?.dir,
    'plugins.backup.dir': valueAt(plugins, ['backup', 'dir']),
  }
  return Object.entries(directories).flatMap(([path, dir]) => {
    const message = typeof dir === 'string' ? problemOfBuildOutput(dir) : undefined
    return message === undefined ? [] : [{ path: placeOf(path, sources.get(path)), message }]
  })
}

/**
 * Refuses a reference to a variable, such as `${SECRET}`, at any of `places`. Concord does not replace such references.
 * So this very text would be the value: the same in every environment, and known to all who see the config.
 */
export function unreplacedReferences(
  values: Tree,
  places: readonly Place[],
  options: readonly Option[],
  sources: ReadonlyMap<string, Layer>,
): Finding[] {
  return places.flatMap((keys): Finding[] => {
    const value = keys.reduce<unknown>((parent, key) => (parent as Tree | undefined)?.[key], values)
    const reference = stringsIn(value)
      .map(referenceInSecret)
      .find((text) => text !== undefined)
    if (reference === undefined) return []
    const option = options.findLast((candidate) => candidate.keys.every((key, at) => key === keys[at]))
    const source = sourceOf(sources, option?.path ?? keys.join('.'))
    const path = placeOf(written(keys), source)
    const finding = `nothing replaces ${reference}, so that text itself would be the value`
    // What was encrypted or signed with such a text must stay readable.
    if (keys.includes('oldKeys')) return [`${path}: ${finding}`]
    const advice =
      option?.variable === undefined || source?.startsWith('CONCORD_')
        ? 'Write the real value'
        : `Leave the option out, and set the variable ${option.variable}`
    const hasOldKeys = /^plugins\.(?:backup|audit-log)\.key$/.test(keys.join('.'))
    const keepOld = hasOldKeys ? '. If a node has already used that text, add it to oldKeys' : ''
    return [{ path, message: `${finding}. ${advice}${keepOld}` }]
  })
}

/** Returns the reference that a secret consists of, in a form that a message may quote. Undefined if it is none. */
function referenceInSecret(rawText: string): string | undefined {
  const text = rawText.trim()
  // The templates of Helm, Ansible and GitHub Actions, and the properties of Spring.
  if (/^\$?\{\{.+\}\}$/.test(text)) return '{{ … }}'
  if (/^\$\{[\w.]+\}$/.test(text)) return text
  // A random password may contain `$Ab` or `%Ab%`, but hardly `${Ab}`.
  const inBraces = /\$\{[A-Za-z_]\w*(?:[-:?+=].*)?\}/.exec(text)?.[0]
  const match = unreplacedIn(inBraces ?? text)
  if (match?.isWhole !== true) return undefined
  // `$uperSecretPassword` may be meant as it is written, unless there is a variable of that name.
  const isReference = /^\$[{(]|^[^a-z]+$/.test(match.reference) || match.replaced !== undefined
  return isReference ? match.reference : undefined
}

/** Says what is wrong with an address that has the form `host:port`. */
function addressProblem(address: string): string {
  const port = Number(address.slice(address.lastIndexOf(':') + 1))
  if (port === 0 || port > 65_535) return `expected a port of 1 to 65535, found ${port}`
  return 'expected a host of at most 255 characters, found a longer one'
}
