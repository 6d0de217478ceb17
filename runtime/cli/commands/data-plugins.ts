/**
 * Tells the user which plugins an existing data directory needs. A plugin can keep state in the store, and its code
 * that changes this state is called its "slice". A node cannot start on such data without that plugin, or if the
 * plugin's slice has a lower version than the data needs.
 *
 * `concord init` uses `pluginsForData` to turn the plugins on in a new config. `concord doctor` uses `checkDataPlugins`
 * to compare them with an existing config. Both get three facts from `neededPlugins`, which reads the directory:
 * - `slices` has the lowest slice version that the data needs, by the name of the plugin.
 * - `transient` names the plugins in `slices` whose keys are "transient", which means that backups leave them out.
 * - `hasTokens` says whether the `auth` plugin has stored anything. If so, a node whose config does not mention `auth`
 *   starts, but refuses its clients.
 */
import { inShell } from '../../../core/base/hints.ts'
import { messageOf } from '../../../core/errors.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { type PluginVersions, unmetPlugins } from '../../protocol/standby.ts'
import { pluginVersionsOf } from '../../shared-node/process-config.ts'
import { COMMAND } from '../failure.ts'
import { neededPlugins } from '../offline/needed-plugins.ts'

/**
 * Whether the slice with this name belongs to a plugin that comes with Concord. The name alone does not always tell,
 * because an application may replace some built-in plugins, such as `cache`, with its own plugin of the same name. But
 * the slices of these replaceable built-in plugins are all transient. So a slice named `cache` that is not transient
 * must belong to the application's plugin.
 */
const isBuiltin = (name: string, transient: readonly string[]): boolean =>
  Object.hasOwn(builtins, name) && (builtins[name]!.isReplaceable !== true || transient.includes(name))

const fsckAdvice = (dir: string): string => `${COMMAND} fsck ${inShell(dir)}, while no node runs`

/** Says how to turn these plugins on. A plugin that is not built in must also be listed in the config's `use`. */
function configAdvice(names: readonly string[], transient: readonly string[]): string {
  const others = names.filter((name) => !isBuiltin(name, transient))
  const use = others.length === 0 ? '' : `, and the package or file of ${others.join(', ')} to its "use"`
  return `add plugins: { ${names.map((name) => `'${name}': true`).join(', ')} } to the config${use}`
}

/** The built-in plugins that a new config for `dir` must turn on, and what to tell the user. Never rejects. */
export async function pluginsForData(dir: string): Promise<{ plugins: string[]; notes: string[] }> {
  try {
    const { slices, hasTokens, transient } = await neededPlugins(dir)
    const names = [...Object.keys(slices), ...(hasTokens ? ['auth'] : [])]
    const plugins = names.filter((name) => isBuiltin(name, transient))
    const others = names.filter((name) => !isBuiltin(name, transient))
    const notes: string[] = []
    if (plugins.length > 0)
      notes.push(
        `Turned on ${plugins.join(', ')}, which ${dir} needs. Before you start, copy any other plugins and options that you pass to open().`,
      )
    if (others.length > 0)
      notes.push(`${dir} needs ${others.join(', ')}. Before you start, ${configAdvice(others, transient)}.`)
    return { plugins, notes }
  } catch (error) {
    const note = `Cannot read which plugins ${dir} needs: ${messageOf(error)}\nTry: ${fsckAdvice(dir)}`
    return { plugins: [], notes: [note] }
  }
}

/**
 * Checks that the config has the plugins that the data in `dir` needs. Returns no result if the data needs no plugin,
 * or if a node is running and there is no config file to compare.
 *
 * An application may pass its plugins to `open` instead of listing them in a config. So an unmet need is a failure only
 * if there is a config file and no node is running. Otherwise it is a warning.
 */
export async function checkDataPlugins(
  dir: string,
  config: ResolvedConfig,
  isRunning: boolean,
): Promise<CheckResult[]> {
  const hasFile = config.file !== undefined
  if (isRunning && !hasFile) return []
  const about = { check: 'data', expected: 'a config with the plugins that the data needs' }
  try {
    const { slices, hasTokens, transient } = await neededPlugins(dir)
    // Data with tokens needs `auth`, in any version. The exception is a config with `auth: false`, which is a
    // deliberate choice to serve clients without tokens.
    const needed: PluginVersions = {
      ...slices,
      ...(hasTokens && config.plugins['auth'] !== false && { auth: 0 }),
    }
    const names = Object.keys(needed)
    if (names.length === 0) return []
    const versions = pluginVersionsOf(config)
    const unmet = unmetPlugins(versions, needed)
    if (unmet.length === 0) return [{ ...about, result: 'ok', found: `needs ${names.join(', ')}`, next: '' }]
    const off = unmet.filter((name) => !Object.hasOwn(versions, name))
    const old = unmet.filter((name) => !off.includes(name))
    const finding = [
      ...off.map((name) => `needs ${name}, which is off`),
      ...old.map(
        (name) => `needs version ${needed[name]} of the slice of ${name}, which has ${versions[name]}`,
      ),
    ].join('; ')
    const steps = [
      ...(off.length === 0 ? [] : [configAdvice(off, transient)]),
      ...old.map((name) => `upgrade ${name}`),
    ]
    const next = hasFile ? steps.join('; ') : `${COMMAND} init, unless only your application opens the store`
    return [{ ...about, result: hasFile && !isRunning ? 'failed' : 'warning', found: finding, next }]
  } catch (error) {
    const finding = messageOf(error)
    return [
      { ...about, result: 'warning', found: finding, expected: 'readable files', next: fsckAdvice(dir) },
    ]
  }
}
