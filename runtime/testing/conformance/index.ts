/**
 * Implements `pluginConformance`: checks whether a plugin follows the rules of the plugin API, for its author's
 * tests.
 */
import type { Config } from '../../config/index.ts'
import type { PostgresConfigOptions } from '../../config/config.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Concord } from '../../lifecycle/embedded-node.ts'
import type { BuiltinPlugins, Plugin } from '../../../engine/plugin.ts'
import { didYouMean } from '../../../core/base/hints.ts'
import type { MetricValue } from '../metric-value.ts'
import { runBesideBuiltins } from './beside/index.ts'
import { warningsAboutCalls } from './call-warnings.ts'
import { checkDefinitionRules, checkOptions, checkRoutes, checkVerbs } from './definition.ts'
import { type ConformanceWarning, type Finding, Findings, type Skipped } from './findings.ts'
import { runLifecycle } from './lifecycle.ts'
import { runRelease } from './release.ts'
import { checkSliceRules, checkStoredValues } from './slice.ts'
import { callTwice } from './slice-twice.ts'
import { recordUsage } from './usage.ts'

/** The options of `pluginConformance`. */
export interface ConformanceOptions<O, S> {
  /** The plugin's options, as in a config. Default `true`: on, with its defaults. */
  readonly options?: O | undefined
  /**
   * Further config for the nodes, such as `pluginTimeoutMs`, or `use` and `plugins` for the plugins that
   * yours requires. If you set a built-in plugin to `false` here, it is not run beside yours.
   */
  readonly config?: Omit<Config, 'node' | 'cluster' | 'env' | 'storage'> | undefined
  /**
   * Uses the plugin once, as an application would. Make it write the keys that your plugin acts on. If it
   * throws, that counts as a violation. `node.metric` reads the plugin's metrics. By default, the test only
   * writes and reads a key.
   *
   * The function is called on each of three nodes. One of these nodes runs while another node is open.
   *
   * The test also repeats what the function does. It repeats the first 100 puts, slice commands and calls of
   * the plugin's operations, without their options, beside the built-in plugins and in a cluster. It replays
   * the first 1,000 writes and commands of a node on the plugin's slice, and tries extreme values at the keys
   * of up to 16 of them.
   *
   * Close whatever the function opens. If it calls `fetch`, send the header `connection: close`. If `config` turns
   * `auth` on, the function must create a token for its own calls, for example with
   * `db.plugin('auth').createToken`.
   */
  readonly exercise?:
    | ((service: S, db: Concord, node: { readonly metric: MetricValue }) => unknown)
    | undefined
  /**
   * Commands with which to test the plugin's slice, in an order that makes sense. The commands that
   * `exercise` proposes are checked as well.
   */
  readonly commands?: readonly unknown[] | undefined
  /**
   * Describes your next release, in which the plugin has other settings, so that the test can roll it out and
   * roll it back. Give the release's `options`, which are unchanged by default, and its `plugin` if the code
   * differs. Without `next`, no release is tested.
   *
   * The rollout takes some seconds, and is tried in a cluster, with `shared`, and on PostgreSQL. Meanwhile
   * each process repeats the last put of up to 8 keys that `exercise` wrote. So make `exercise` write keys
   * that the change affects.
   */
  readonly next?:
    | { readonly options?: O | undefined; readonly plugin?: Plugin<string, O, S> | undefined }
    | undefined
  /**
   * The PostgreSQL database on which to test the release in `next`, written like `storage.postgres` in a
   * config. Its store must be empty, and the test does not remove the store afterwards. Without this option,
   * the check on PostgreSQL is skipped.
   */
  readonly postgres?: PostgresConfigOptions | undefined
  /**
   * Is called for each check that has to be skipped, for example because the packages of a built-in plugin
   * are not installed. By default, one process warning lists the skipped checks.
   */
  readonly onSkipped?: ((skipped: Skipped) => void) | undefined
  /**
   * Is called for each call that breaks a promise which Concord makes for all calls. By default, each such
   * call causes a process warning.
   *
   * The test repeats the calls that `exercise` made, except for calls with callbacks. It warns if a repeated
   * call fails after the event loop was blocked, fails because `close()` follows it, or fails at the memory
   * quota. It also warns if the call's writes lose their order.
   */
  readonly onWarning?: ((warning: ConformanceWarning) => void) | undefined
}

const OPTIONS = ['options', 'config', 'exercise', 'commands', 'next', 'postgres', 'onSkipped', 'onWarning']

/** See `pluginConformance` in runtime/testing/index.ts. @param builtins the plugins that a config may name. */
export async function conformance<O, S>(
  plugin: Plugin<string, O, S>,
  testOptions: ConformanceOptions<O, S>,
  builtins: BuiltinPlugins,
): Promise<Finding[]> {
  const unknown = Object.keys(testOptions).find((name) => !OPTIONS.includes(name))
  if (unknown !== undefined) {
    const hint = didYouMean(unknown, OPTIONS)
    throw new ConcordError(
      'INVALID_OPTION',
      `pluginConformance has no option ${JSON.stringify(unknown)}.${hint}`,
    )
  }
  const { options = true, config = {}, exercise = () => {}, commands = [] } = testOptions
  const findings = new Findings()
  const definition = checkDefinitionRules(plugin, findings)
  if (definition === undefined) return findings.all
  await checkOptions(definition, findings)
  checkVerbs(definition, findings)
  const { log = { level: 'silent' }, ...rest } = config
  const node: Config = { ...rest, log, storage: 'memory' }
  const life = { definition, options: options as object | true, config: node, exercise, builtins }
  const { recorded, steps, methodUses } = recordUsage(definition)
  const { repeating, difference } = callTwice(recorded)
  const first = await runLifecycle({ ...life, definition: repeating }, findings)
  checkRoutes(first?.routes ?? [], findings)
  const sliceCommands = [...commands, ...(first?.commands ?? [])]
  checkSliceRules(definition, commands, first, findings)
  const repetition = difference()
  if (repetition !== undefined && findings.all.length === 0) findings.add('slice-deterministic', repetition)
  // A plugin that is broken by itself would fail beside every other one.
  if (findings.all.length > 0) return findings.all
  const proposals = definition.slice === undefined ? [] : commands.map((command) => ({ command }))
  const repeated = [...proposals, ...steps]
  const { skipped, hasReadTap } = await runBesideBuiltins(life, repeated, findings)
  // A plugin with a `read` tap knows what it has stored.
  if (!hasReadTap) checkStoredValues(definition, sliceCommands, first?.options, steps, findings)
  const released = testOptions.next && checkDefinitionRules(testOptions.next.plugin ?? plugin, findings)
  if (released !== undefined && findings.all.length === 0) {
    const next = {
      ...life,
      definition: released,
      options: (testOptions.next?.options ?? options) as object | true,
    }
    const postgres = testOptions.postgres && { postgres: testOptions.postgres }
    skipped.push(...(await runRelease({ previous: life, next, steps, postgres }, findings)))
  }
  if (findings.all.length === 0) {
    const {
      onWarning = ({ message }) =>
        process.emitWarning(`plugin "${definition.name}": ${message}`, 'ConcordWarning'),
    } = testOptions
    for (const warning of await warningsAboutCalls(life, steps, methodUses, skipped)) onWarning(warning)
  }
  if (testOptions.onSkipped === undefined) warnOf(definition.name, skipped)
  else for (const skippedCheck of skipped) testOptions.onSkipped(skippedCheck)
  return findings.all
}

function warnOf(plugin: string, skipped: readonly Skipped[]): void {
  if (skipped.length === 0) return
  const lines = skipped.map(({ check, reason }) => `\n  ${check}: ${reason}`)
  process.emitWarning(
    `pluginConformance skipped some checks of "${plugin}":${lines.join('')}`,
    'ConcordWarning',
  )
}
