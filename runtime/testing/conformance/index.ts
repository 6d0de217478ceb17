/**
 * Implements `pluginConformance`: checks whether a plugin follows the rules of the plugin API, for its author's
 * tests.
 */
import type { Config } from '../../config/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Concord } from '../../open/embedded-node.ts'
import type { BuiltinPlugins, Plugin } from '../../../core/plugin.ts'
import { didYouMean } from '../../../core/base/hints.ts'
import type { MetricValue } from '../metric-value.ts'
import { checkDefinitionRules, checkOptions, checkRoutes, checkVerbs } from './definition.ts'
import { type Finding, Findings } from './findings.ts'
import { runLifecycle } from './lifecycle.ts'
import { checkSliceRules } from './slice.ts'

/** The options of `pluginConformance`. */
export interface ConformanceOptions<O, S> {
  /** The plugin's options, as in a config. Default `true`: on, with its defaults. */
  readonly options?: O | undefined
  /** Further config of the nodes: `use` and `plugins` for plugins that this one requires, `pluginTimeoutMs`. */
  readonly config?: Omit<Config, 'node' | 'cluster' | 'env' | 'storage'> | undefined
  /**
   * Uses the plugin once, as an application would. Called on each of three nodes, one of which runs while another node is
   * open. An error is a finding. `node.metric` reads the plugin's metrics. Default: only a write and a read of the store.
   */
  readonly exercise?:
    | ((service: S, db: Concord, node: { readonly metric: MetricValue }) => unknown)
    | undefined
  /** Commands for the slice, in a meaningful order; those that `exercise` proposes are checked as well. */
  readonly commands?: readonly unknown[] | undefined
}

const OPTIONS = ['options', 'config', 'exercise', 'commands']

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
  const first = await runLifecycle(
    { definition, options: options as object | true, config: node, exercise, builtins },
    findings,
  )
  checkRoutes(first?.routes ?? [], findings)
  checkSliceRules(definition, [...commands, ...(first?.commands ?? [])], first?.options, findings)
  return findings.all
}
