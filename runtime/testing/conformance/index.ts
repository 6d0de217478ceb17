/**
 * Implements `pluginConformance`: checks whether a plugin follows the rules of the plugin API, for its author's
 * tests.
 */
import type { Config } from '../../config/index.ts'
import type { PostgresConfigOptions } from '../../config/config.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Concord } from '../../open/embedded-node.ts'
import type { BuiltinPlugins, Plugin } from '../../../core/plugin.ts'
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
   * Further config of the nodes: `use` and `plugins` for plugins that this one requires, `pluginTimeoutMs`.
   * A built-in plugin that is `false` here is not run beside this one.
   */
  readonly config?: Omit<Config, 'node' | 'cluster' | 'env' | 'storage'> | undefined
  /**
   * Uses the plugin once, as an application would. Called on each of three nodes, one of which runs while another node is
   * open. An error is a finding. `node.metric` reads the plugin's metrics. Default: only a write and a read of the store.
   *
   * Its first 100 puts, commands and calls of the plugin's operations are repeated beside the built-in plugins and in a
   * cluster, without their options. So let it put keys that the plugin concerns. The first 1,000 writes and commands of
   * a node are also replayed on the slice, with extreme values at the keys of up to 16 of them.
   */
  readonly exercise?:
    | ((service: S, db: Concord, node: { readonly metric: MetricValue }) => unknown)
    | undefined
  /** Commands for the slice, in a meaningful order; those that `exercise` proposes are checked as well. */
  readonly commands?: readonly unknown[] | undefined
  /**
   * The next release, in which the plugin has other settings: its `options` (default: the same), and the `plugin` if its code differs.
   * It is rolled out and rolled back in a cluster, under `shared` and on PostgreSQL, while each process repeats the last put of up to
   * 8 keys of `exercise`. So let that put keys which the change concerns. Takes some seconds. Default: no release is tried.
   */
  readonly next?:
    | { readonly options?: O | undefined; readonly plugin?: Plugin<string, O, S> | undefined }
    | undefined
  /**
   * Like `storage.postgres`, for the release on PostgreSQL: an empty store, which the test leaves behind. Default: that check is
   * skipped.
   */
  readonly postgres?: PostgresConfigOptions | undefined
  /**
   * Called for each check that cannot be made, as beside a built-in plugin whose packages are not installed. Default: one
   * warning of the process lists them.
   */
  readonly onSkipped?: ((skipped: Skipped) => void) | undefined
  /**
   * Called for each call of `exercise` that, when it is repeated, fails after a stall, before `close()` or at the memory quota,
   * or whose writes lose their order. Calls with callbacks are not repeated. Default: a warning of the process for each.
   */
  readonly onWarning?: ((warning: ConformanceWarning) => void) | undefined
}

const OPTIONS = ['options', 'config', 'exercise', 'commands', 'next', 'postgres', 'onSkipped', 'onWarning']

/** See `pluginConformance` in runtime/testing/index.ts. @param builtins the plugins that a config may name. */
export async function conformance<O, S>(
  plugin: Plugin<string, O, S>,
  given: ConformanceOptions<O, S>,
  builtins: BuiltinPlugins,
): Promise<Finding[]> {
  const unknown = Object.keys(given).find((name) => !OPTIONS.includes(name))
  if (unknown !== undefined) {
    const hint = didYouMean(unknown, OPTIONS)
    throw new ConcordError(
      'INVALID_OPTION',
      `pluginConformance has no option ${JSON.stringify(unknown)}.${hint}`,
    )
  }
  const { options = true, config = {}, exercise = () => {}, commands = [] } = given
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
  const released = given.next && checkDefinitionRules(given.next.plugin ?? plugin, findings)
  if (released !== undefined && findings.all.length === 0) {
    const next = { ...life, definition: released, options: (given.next?.options ?? options) as object | true }
    const postgres = given.postgres && { postgres: given.postgres }
    skipped.push(...(await runRelease({ previous: life, next, steps, postgres }, findings)))
  }
  if (findings.all.length === 0) {
    const {
      onWarning = ({ message }) =>
        process.emitWarning(`plugin "${definition.name}": ${message}`, 'ConcordWarning'),
    } = given
    for (const warning of await warningsAboutCalls(life, steps, methodUses)) onWarning(warning)
  }
  if (given.onSkipped === undefined) warnOf(definition.name, skipped)
  else for (const each of skipped) given.onSkipped(each)
  return findings.all
}

function warnOf(plugin: string, skipped: readonly Skipped[]): void {
  if (skipped.length === 0) return
  const lines = skipped.map(({ check, reason }) => `\n  ${check}: ${reason}`)
  process.emitWarning(`pluginConformance has not checked "${plugin}"${lines.join('')}`, 'ConcordWarning')
}
