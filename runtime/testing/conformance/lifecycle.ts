/**
 * Runs a plugin on real in-memory nodes in this process, with the system's clock: opens, uses and closes it, then does so on
 * two nodes at a time, one of which continues after the other has closed. Last, opens it on the first node of a simulated
 * cluster.
 */
import { openResolved } from '../../lifecycle/open.ts'
import { type Config, resolveConfig } from '../../config/index.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import type { Concord } from '../../lifecycle/embedded-node.ts'
import type { BuiltinPlugins } from '../../../engine/plugin.ts'
import { type MetricValue, metricValueIn } from '../metric-value.ts'
import { TestCluster } from '../cluster.ts'
import type { ConformanceRule, Findings } from './findings.ts'
import { Inventory } from './left-behind.ts'
import { type Observed, observe } from './observed.ts'

export interface LifecycleTest {
  readonly definition: AnyDefinition
  /** Under the plugin's name in the config. */
  readonly options: object | true
  /** Everything else that the config says. */
  readonly config: Config
  readonly builtins: BuiltinPlugins
  readonly exercise: (service: never, db: Concord, node: { readonly metric: MetricValue }) => unknown
}

/** Any key, so that the plugin's hooks have something to do. */
const KEY = 'conformance'

/** A node, and the record of the plugin on it. */
interface Node {
  readonly db: Concord
  readonly observed: Observed
}

/** The record from the first node on which the plugin was set up; undefined if it never was. */
export async function runLifecycle(life: LifecycleTest, findings: Findings): Promise<Observed | undefined> {
  const { watched, nodes } = observe(life.definition, findings)
  const openWith = async (config: Config, builtins: BuiltinPlugins): Promise<Concord> =>
    openResolved(await resolveConfig(config, { builtins }), { openEndpoint: undefined })
  const open = async (): Promise<Node> => {
    const db = await openWith(configWith(life, watched), builtinsWith(life, watched))
    return { db, observed: nodes.at(-1)! }
  }
  // Resources that the first node of a process leaves behind are not the plugin's.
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

/** The first node of a cluster has no leader until the others have started. */
async function testFirstMember(life: LifecycleTest, findings: Findings): Promise<void> {
  const { definition } = life
  const config = configWith(life, definition)
  const cluster = new TestCluster(1, ['n1', 'n2', 'n3'], config, builtinsWith(life, definition))
  try {
    await cluster.start('n1')
    await cluster.stop('n1')
  } catch (error) {
    // A simulated node may be unsuitable for other reasons; those of `setup` have been tested on real ones.
    if (ConcordError.is(error) && error.details?.['step'] === 'ready')
      findings.add('lifecycle', `on the first node of a cluster: ${error.message}`)
  } finally {
    await cluster.close()
  }
}

async function testOneNode(
  life: LifecycleTest,
  open: () => Promise<Node>,
  findings: Findings,
): Promise<boolean> {
  const node = await open().catch((error: unknown) => {
    // A mistake in the test's config, not in the plugin, unless the plugin's own options are invalid.
    if (isOfConfig(error) && !findings.all.some(({ rule }) => rule === 'options')) throw error
    findings.add(ruleOf(error), messageOf(error))
  })
  if (node === undefined) return false
  await use(life, node, 'exercise', '', findings)
  await end(node, findings)
  return true
}

const isOfConfig = (error: unknown): boolean => ConcordError.is(error) && error.code === 'CONFIG_INVALID'

function ruleOf(error: unknown): ConformanceRule {
  if (!ConcordError.is(error) || error.code !== 'PLUGIN_INVALID') return 'lifecycle'
  return error.details?.['route'] === undefined ? 'definition' : 'routes'
}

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
  const one = await another('opened again, after a close')
  if (one === undefined) return
  const two = await another('opened while another node of this process has it')
  if (two !== undefined && haveOneService(life, one.db, two.db)) {
    findings.add('shared', 'two nodes have the same service: make it in setup, once for each node')
  }
  await use(life, one, 'again', 'opened again, after a close: ', findings)
  await end(one, findings)
  if (two === undefined) return
  await use(life, two, 'shared', 'when another node of this process has closed: ', findings)
  await end(two, findings)
}

function haveOneService({ definition }: LifecycleTest, one: Concord, two: Concord): boolean {
  const [service, other] = [one, two].map((db) => db.plugin(definition.name as never) as unknown)
  const isObject = typeof service === 'function' || (typeof service === 'object' && service !== null)
  return isObject && service === other
}

async function use(
  { definition, exercise }: LifecycleTest,
  { db, observed }: Node,
  rule: ConformanceRule,
  when: string,
  findings: Findings,
): Promise<void> {
  try {
    await db.ready()
    for (const call of [() => db.put(KEY, 1), () => db.get(KEY), () => db.delete(KEY)]) {
      // A plugin may refuse these calls.
      await call().catch(() => {})
    }
    await exercise(db.plugin(definition.name as never), db, { metric: metricValueIn(observed.metrics) })
    // Like a scrape: a `collect` that fails is reported as a failure of the plugin.
    for (const metric of observed.metrics) metric.read()
  } catch (error) {
    findings.add(rule, `${when}${messageOf(error)}`)
  }
}

async function end({ db, observed }: Node, findings: Findings): Promise<void> {
  await db.close()
  for (const step of observed.running.values()) findings.add('lifecycle', `${step} does not end in time`)
  if (observed.timers.size === 0) return
  findings.add('left-behind', `after the close there is a timer of ctx.clock: cancel it in onClose`)
}

const isBuiltin = ({ builtins, definition }: LifecycleTest): boolean =>
  Object.hasOwn(builtins, definition.name) && builtins[definition.name]!.isReplaceable !== true

export function configWith(life: LifecycleTest, watched: AnyDefinition): Config {
  const { config, definition, options } = life
  return {
    ...config,
    use: [...(config.use ?? []), isBuiltin(life) ? false : watched],
    plugins: { ...config.plugins, [definition.name]: options },
  }
}

/** The name of a built-in plugin is taken, so the recorded one replaces it. */
export function builtinsWith(life: LifecycleTest, watched: AnyDefinition): BuiltinPlugins {
  const { builtins } = life
  if (!isBuiltin(life)) return builtins
  const load = async (): Promise<object> => ({ default: watched })
  return { ...builtins, [watched.name]: Object.assign(load, builtins[watched.name]) }
}
