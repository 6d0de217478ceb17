/** Checks that plugins add to `concord doctor`. They reach a running node as a verb that the help does not list. */
import type { Clock } from '../../ports.ts'
import type { NodeOfPlugins } from '../context-types.ts'
import type { PluginCommand } from './plugin-command.ts'

/** The outcome of one check: a row in the output of `concord doctor`. */
export interface CheckResult {
  /** What was checked, in a word or two; it is shown after the plugin's name. */
  readonly check: string
  /** Only `failed` makes the command fail. */
  readonly result: 'ok' | 'warning' | 'failed'
  /** What the check has found. */
  readonly found: string
  /** What it should find. */
  readonly expected: string
  /** What to do unless the result is `ok`. */
  readonly next: string
}

/** The argument of a plugin's `checks`. */
export interface ChecksCall<Options = object, Service = unknown> {
  /** What `setup` returned; undefined if no node runs, and the checks run in the process of the command line. */
  readonly service: Service | undefined
  /** The plugin's options, as in `setup`. */
  readonly options: Options
  /** The node that is examined. */
  readonly node: NodeOfPlugins
  /** The clock for deadlines. */
  readonly clock: Clock
  /** Aborts when the command stops waiting: after `--timeout`, by default 20 s. */
  readonly signal: AbortSignal
}

/** Has a character that no declared verb can have. */
export const checksVerb = (plugin: string): string => `${plugin}:checks`

/** The verb that runs the checks of a plugin on its node; none if the plugin has no checks. */
export function checksCommands(
  { name, checks }: { readonly name: string; readonly checks?: ((call: ChecksCall) => unknown) | undefined },
  options: object,
  { node, clock }: Pick<ChecksCall, 'node' | 'clock'>,
): PluginCommand[] {
  if (checks === undefined) return []
  const run: PluginCommand['run'] = ({ service, signal }) => checks({ service, options, node, clock, signal })
  return [{ name: checksVerb(name), summary: 'run the checks of the plugin', run }]
}
