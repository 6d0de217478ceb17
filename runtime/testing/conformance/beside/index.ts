/**
 * Checks that a plugin works together with the built-in plugins. This is part of `pluginConformance`, the test that
 * authors run on their plugins. A plugin can work alone and still break others. For example, if it encrypts values, a
 * watch or a query must return the decrypted value, just as `get` does.
 *
 * The checks have three stages:
 *
 * - Open a real node with the plugin and with every built-in plugin that can run here.
 * - Write some keys, and run each built-in plugin's "probe" on them. A probe is a short test of the plugin's features.
 *   Do this in the node's process, and where possible also through a client (one-node.ts).
 * - If nothing has failed, do much the same on a simulated cluster of three nodes (three-nodes.ts).
 *
 * A broken rule is added to `findings`. A check that cannot be made is listed as skipped, and does not count against
 * the plugin.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../../../core/errors.ts'
import type { BuiltinPlugins } from '../../../../engine/plugin.ts'
import { type Config, type ResolvedConfig, resolveConfig } from '../../../config/index.ts'
import { reasonsOf, unmetPackages } from '../../../config/packages/unmet.ts'
import type { Concord } from '../../../lifecycle/embedded-node.ts'
import { openResolved } from '../../../lifecycle/open.ts'
import type { Findings, Skipped } from '../findings.ts'
import { type LifecycleTest, builtinsWith, configWith } from '../lifecycle.ts'
import type { Step } from '../usage.ts'
import { Checks, TIMEOUT_MS, shown } from './checks.ts'
import { runOnNode } from './one-node.ts'
import { BUILTINS } from './probes.ts'
import { recordTaps } from './taps.ts'
import { runOnThreeNodes } from './three-nodes.ts'

/**
 * Runs all three stages. Returns the skipped checks, and whether the plugin has registered a function on the `read`
 * hook, with which it can change stored values before a caller gets them.
 *
 * @param life the plugin under test, with its options and the rest of the test's config.
 * @param steps the puts and other calls that were recorded from the author's example use. The checks repeat them.
 */
export async function runBesideBuiltins(
  life: LifecycleTest,
  steps: readonly Step[],
  findings: Findings,
): Promise<{ skipped: Skipped[]; hasReadTap: boolean }> {
  // `recorded` is the plugin with wrappers around its hook functions, which note in `taps` what those functions do.
  const { recorded, taps } = recordTaps(life.definition)
  const skipped: Skipped[] = []
  const checks = new Checks(recorded.name, taps, findings, (skippedCheck) => skipped.push(skippedCheck))
  const dir = await mkdtemp(join(tmpdir(), 'concord-conformance-'))
  try {
    const configs = new Configs(configWith(life, recorded), builtinsWith(life, recorded), dir)
    const names = await usableBuiltins(configs, checks)
    const node = await openBeside(configs, names, checks)
    if (node !== undefined) {
      const run = { node, dir: configs.dataDir, builtins: configs.builtins, names, steps, checks }
      const isSound = await runOnNode(run, recorded.everyMember === true)
      // Simulated nodes can run only the "portable" probes, which need nothing but the API of a store.
      const portable = names.filter((name) => BUILTINS[name]!.isPortable)
      if (isSound) await runOnThreeNodes(configs.beside(portable), configs.builtins, portable, steps, checks)
    }
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
  // If the `read` hook has changed any value, the plugin must declare `everyMember`, which keeps a node without the
  // plugin from running in the cluster.
  const [key] = taps.transformed
  if (key !== undefined && recorded.everyMember !== true) {
    const reason = 'a member without it would serve stored values, and store values as they are'
    findings.add(
      'every-member',
      `${recorded.name} transforms ${shown(key)}, and lacks everyMember: true: ${reason}`,
    )
  }
  return { skipped, hasReadTap: taps.hasReadTap }
}

/** Builds configs that consist of the test's own config and a chosen set of built-in plugins. */
class Configs {
  readonly own: Config
  readonly builtins: BuiltinPlugins
  readonly #dir: string

  constructor(testConfig: Config, builtins: BuiltinPlugins, dir: string) {
    this.own = testConfig
    this.builtins = builtins
    this.#dir = dir
  }

  get dataDir(): string {
    return join(this.#dir, 'data')
  }

  /**
   * Returns the test's config with the built-in plugins `names` turned on. Where `BUILTINS` has options for a plugin,
   * they replace those of the test's config, which could name real ports and directories.
   */
  beside(names: readonly string[]): Config {
    const plugins: Record<string, unknown> = { ...this.own.plugins }
    for (const [name, { options }] of Object.entries(BUILTINS)) {
      if (names.includes(name) || plugins[name]) plugins[name] = options?.(this.#dir) ?? plugins[name] ?? true
    }
    return { ...this.own, plugins, timeoutMs: TIMEOUT_MS }
  }

  resolve(names: readonly string[], isOnDisk = false): Promise<ResolvedConfig> {
    const storage = isOnDisk ? { dir: this.dataDir, fsync: 'never' as const } : 'memory'
    return resolveConfig({ ...this.beside(names), storage }, { builtins: this.builtins })
  }
}

/** The built-in plugins that the test's config does not turn off, and whose packages are installed. */
async function usableBuiltins(configs: Configs, checks: Checks): Promise<string[]> {
  const pluginOptions: Record<string, unknown> = { ...configs.own.plugins }
  const names: string[] = []
  for (const name of Object.keys(BUILTINS)) {
    const reason = pluginOptions[name] === false ? 'the config turns it off' : await obstacleOf(configs, name)
    if (reason === undefined) names.push(name)
    else checks.skip({ check: `beside ${name}`, reason })
  }
  return names
}

/**
 * Returns why a built-in plugin cannot run in this test, or undefined if no reason is known. Either it needs another
 * plugin that the config turns off, or a required npm package is not installed in a suitable version.
 */
async function obstacleOf(configs: Configs, name: string): Promise<string | undefined> {
  // Ignore an invalid config here. `openBeside` meets the same error, and reports it.
  const config = await configs.resolve([name]).catch(() => undefined)
  if (config === undefined) return undefined
  const off = config.definitions[name]?.enables?.find(
    (dependency) => config.definitions[dependency] === undefined,
  )
  if (off !== undefined) return `the config turns ${off} off`
  // Look only at the packages of built-in plugins. So leave out `config.use`, which names the author's own plugins.
  const definitions = Object.entries(config.definitions).filter(([plugin]) => !config.use.includes(plugin))
  const unmet = unmetPackages({ ...config, definitions: Object.fromEntries(definitions) })
  return reasonsOf(unmet.filter(({ optional }) => optional !== true))[0]
}

/**
 * Opens a node with the plugin under test and the built-in plugins `names`. If the node does not start, tries the
 * built-in plugins one at a time to find the conflict, reports it, and returns undefined.
 */
async function openBeside(
  configs: Configs,
  names: readonly string[],
  checks: Checks,
): Promise<Concord | undefined> {
  const report = (neighbour: string, error: unknown): void =>
    checks.findings.add(
      'beside',
      `${checks.plugin} beside ${neighbour}: the node does not start: ${messageOf(error)}`,
    )
  try {
    return await openResolved(await configs.resolve(names, true))
  } catch (ofAll) {
    const failures = new Set<string>()
    for (const name of names) {
      try {
        await (await openResolved(await configs.resolve([name]), { openEndpoint: undefined })).close()
      } catch (error) {
        // Report each message once. If the conflict is with plugin A, and plugin B turns A on, then B fails with the
        // same message.
        if (!failures.has(messageOf(error))) report(name, error)
        failures.add(messageOf(error))
      }
    }
    if (failures.size === 0) report('all built-in plugins', ofAll)
    return undefined
  }
}
