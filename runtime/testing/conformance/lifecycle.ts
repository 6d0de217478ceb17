/**
 * Checks that a plugin can be opened, used and closed cleanly. This is part of `pluginConformance`, the test that
 * plugin authors run. Each broken rule is added to `findings` under the rule's name.
 *
 * The plugin runs on real in-memory nodes in this process, with the system's clock:
 *
 * 1. One node is opened, used and closed.
 * 2. Two nodes are opened side by side, and the second is used after the first has closed. This reveals state that the
 * plugin keeps in its module instead of per node.
 * 3. The process is searched for timers, sockets and other resources that the plugin has left behind.
 *
 * If nothing was found, the plugin is finally started on the first node of a simulated cluster, which has no leader.
 */
import { openResolved } from '../../lifecycle/open.ts'
import { type Config, resolveConfig } from '../../config/index.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { Store } from '../../../engine/api/store.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type { Concord } from '../../lifecycle/embedded-node.ts'
import type { BuiltinPlugins } from '../../../engine/plugin.ts'
import { type MetricValue, metricValueIn } from '../metric-value.ts'
import { TestCluster } from '../cluster.ts'
import { TIMEOUT_MS, isAuthRefusal } from './beside/checks.ts'
import type { ConformanceRule, Findings } from './findings.ts'
import { Inventory } from './left-behind.ts'
import { type Observed, observe } from './observed.ts'

/** The plugin under test, and everything that is needed to open a node with it. */
export interface LifecycleTest {
  readonly definition: AnyDefinition
  /** The plugin's options, as they appear under its name in `plugins` of a config. `true` selects its defaults. */
  readonly options: object | true
  /** The rest of the config. */
  readonly config: Config
  readonly builtins: BuiltinPlugins
  /** The token for the test's own calls, if `withAdminToken` has found `auth` on. */
  readonly token?: string
  /** The author's function that uses the plugin as an application would. `service` is the result of `db.plugin`. */
  readonly exercise: (service: never, db: Concord, node: { readonly metric: MetricValue }) => unknown
}

/** An arbitrary key that the test writes, reads and deletes, so that the plugin's hooks are called. */
const KEY = 'conformance'

/** An open node, and a record of what the plugin has done on it, such as the timers that it has set. */
interface Node {
  readonly db: Concord
  readonly observed: Observed
}

/**
 * Runs all the checks. Returns what the plugin did on the first node that called its `setup`, or undefined if no node
 * got that far.
 */
export async function runLifecycle(life: LifecycleTest, findings: Findings): Promise<Observed | undefined> {
  // `watched` is the plugin in a wrapper, which adds a record to `nodes` at each call of `setup`.
  const { watched, nodes } = observe(life.definition, findings)
  const openWith = async (config: Config, builtins: BuiltinPlugins): Promise<Concord> =>
    openResolved(await resolveConfig(config, { builtins }), { openEndpoint: undefined })
  const open = async (): Promise<Node> => {
    const db = await openWith(configWith(life, watched), builtinsWith(life, watched))
    return { db, observed: nodes.at(-1)! }
  }
  // Open and close a node without adding the plugin, before `Inventory` notes the resources of the process. The first
  // node of a process may leave resources behind, and the plugin must not be blamed for them.
  await openWith(life.config, life.builtins).then(
    (db) => db.close(),
    () => {},
  )
  const inventory = new Inventory()
  if (await testOneNode(life, open, findings)) await testTwoNodes(life, open, findings)
  for (const left of await inventory.left()) findings.add('left-behind', `after the close there is ${left}`)
  if (findings.all.length === 0) await testFirstMember(life, findings)
  return nodes[0]
}

/**
 * Starts only one node of a cluster of three. It has no leader until others have started, so this finds a plugin whose
 * `onReady` function cannot finish without a leader.
 */
async function testFirstMember(life: LifecycleTest, findings: Findings): Promise<void> {
  const { definition } = life
  const config = configWith(life, definition)
  const cluster = new TestCluster(1, ['n1', 'n2', 'n3'], config, builtinsWith(life, definition))
  try {
    await cluster.start('n1')
    await cluster.stop('n1')
  } catch (error) {
    // Report only a failure of `onReady`. The plugin may be unable to run on a simulated node for other reasons, and
    // its `setup` has been tested on real nodes already.
    if (ConcordError.is(error) && error.details?.['step'] === 'ready')
      findings.add('lifecycle', `on the first node of a cluster: ${error.message}`)
  } finally {
    await cluster.close()
  }
}

/** Opens, uses and closes one node. Returns false if the node could not be opened. */
async function testOneNode(
  life: LifecycleTest,
  open: () => Promise<Node>,
  findings: Findings,
): Promise<boolean> {
  const node = await open().catch((error: unknown) => {
    // An invalid config is normally a mistake in the author's test, and is thrown. It becomes a finding only if the
    // rule `options` is already broken, because the plugin's faulty schema may then be the cause.
    if (isOfConfig(error) && !findings.all.some(({ rule }) => rule === 'options')) throw error
    findings.add(ruleOf(error), messageOf(error))
  })
  if (node === undefined) return false
  await use(life, node, 'exercise', '', findings)
  await end(node, findings)
  return true
}

const isOfConfig = (error: unknown): boolean => ConcordError.is(error) && error.code === 'CONFIG_INVALID'

/** Returns the rule under which a failure to open the node is reported. */
function ruleOf(error: unknown): ConformanceRule {
  if (!ConcordError.is(error) || error.code !== 'PLUGIN_INVALID') return 'lifecycle'
  return error.details?.['route'] === undefined ? 'definition' : 'routes'
}

/** Checks that the plugin can be opened again (rule `again`), and that two nodes share no state (rule `shared`). */
async function testTwoNodes(
  life: LifecycleTest,
  open: () => Promise<Node>,
  findings: Findings,
): Promise<void> {
  const another = async (when: string): Promise<Node | undefined> => {
    try {
      return await open()
    } catch (error) {
      findings.add('again', `${when}: ${messageOf(error)}`)
      return undefined
    }
  }
  const firstNode = await another('opened again, after a close')
  if (firstNode === undefined) return
  const secondNode = await another('opened while another node of this process has it')
  if (secondNode !== undefined && haveOneService(life, firstNode.db, secondNode.db)) {
    findings.add('shared', 'two nodes have the same service: make it in setup, once for each node')
  }
  await use(life, firstNode, 'again', 'opened again, after a close: ', findings)
  await end(firstNode, findings)
  if (secondNode === undefined) return
  await use(life, secondNode, 'shared', 'when another node of this process has closed: ', findings)
  await end(secondNode, findings)
}

/** Whether `db.plugin` returns the very same object on both nodes. Equal primitive values do not count. */
function haveOneService({ definition }: LifecycleTest, firstDb: Concord, secondDb: Concord): boolean {
  const [service, otherService] = [firstDb, secondDb].map(
    (db) => db.plugin(definition.name as never) as unknown,
  )
  const isObject = typeof service === 'function' || (typeof service === 'object' && service !== null)
  return isObject && service === otherService
}

/** Makes some basic calls, and then runs `exercise`. A failure is reported under `rule`, with `when` as its prefix. */
async function use(
  { definition, exercise }: LifecycleTest,
  { db, observed }: Node,
  rule: ConformanceRule,
  when: string,
  findings: Findings,
): Promise<void> {
  try {
    await db.ready({ timeoutMs: TIMEOUT_MS })
    const basicErrors = await makeBasicCalls(db)
    await exercise(db.plugin(definition.name as never), db, { metric: metricValueIn(observed.metrics) })
    // Create a token only after `exercise`, which may expect a store without tokens.
    if (basicErrors.some(isAuthRefusal)) {
      const { token } = await db.plugin('auth').createToken({ name: KEY, roles: ['admin'] })
      await makeBasicCalls(db.with({ token }))
    }
    // Read each metric, as a monitoring system would. If a metric's `collect` function throws, the node emits
    // `plugin.failed`, which the wrapper around the plugin turns into a finding.
    for (const metric of observed.metrics) metric.read()
  } catch (error) {
    findings.add(rule, `${when}${messageOf(error)}`)
  }
}

/** Writes, reads and deletes a key. Returns the errors instead of throwing, because a plugin may refuse these calls. */
async function makeBasicCalls(db: Store): Promise<unknown[]> {
  const errors: unknown[] = []
  for (const call of [() => db.put(KEY, 1), () => db.get(KEY), () => db.delete(KEY)])
    await call().catch((error: unknown) => errors.push(error))
  return errors
}

/** Closes the node. Then reports the plugin's lifecycle functions that are still running, and its pending timers. */
async function end({ db, observed }: Node, findings: Findings): Promise<void> {
  await db.close()
  for (const step of observed.running.values()) findings.add('lifecycle', `${step} does not end in time`)
  if (observed.timers.size === 0) return
  findings.add('left-behind', `after the close there is a timer of ctx.clock: cancel it in onClose`)
}

/**
 * Whether the plugin under test has the name of a built-in plugin, and that name is reserved. The config option `use`,
 * which adds plugins, refuses such a name.
 */
const isBuiltin = ({ builtins, definition }: LifecycleTest): boolean =>
  Object.hasOwn(builtins, definition.name) && builtins[definition.name]!.isReplaceable !== true

/**
 * Returns the config that turns the plugin on. `watched` is the definition to run, usually a wrapped one. If its name
 * belongs to a built-in plugin, it is left out of `use`, and `builtinsWith` supplies it instead.
 */
export function configWith(life: LifecycleTest, watched: AnyDefinition): Config {
  const { config, definition, options, token } = life
  const plugins: Record<string, unknown> = { ...config.plugins, [definition.name]: options }
  // With `staleReads`, `auth` accepts the token also while the test replaces the leader.
  if (token !== undefined)
    plugins['auth'] = { ...Object(plugins['auth']), bootstrapToken: token, staleReads: true }
  return { ...config, use: [...(config.use ?? []), isBuiltin(life) ? false : watched], plugins }
}

/**
 * Returns the table of built-in plugins to go with `configWith`. If the plugin under test is built in, `use` would
 * refuse its name as taken. So its entry in the table is replaced by one that loads `watched`.
 */
export function builtinsWith(life: LifecycleTest, watched: AnyDefinition): BuiltinPlugins {
  const { builtins } = life
  if (!isBuiltin(life)) return builtins
  const load = async (): Promise<object> => ({ default: watched })
  return { ...builtins, [watched.name]: Object.assign(load, builtins[watched.name]) }
}
