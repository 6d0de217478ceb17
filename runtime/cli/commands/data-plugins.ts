/** Compares the plugins that a data directory needs with a config, for `init` and `doctor`. */
import { inShell } from '../../../core/base/hints.ts'
import { messageOf } from '../../../core/errors.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import { builtins } from '../../../plugins/index.ts'
import type { ResolvedConfig } from '../../config/index.ts'
import { type PluginVersions, unmetPlugins } from '../../protocol/standby.ts'
import { pluginVersionsOf } from '../../shared-node/plugin-fit.ts'
import { COMMAND } from '../failure.ts'
import { neededPlugins } from '../offline/needed-plugins.ts'

/**
 * Whether a slice belongs to a built-in plugin. The slices of replaceable built-in plugins are transient, so any other slice
 * of such a name is the application's.
 */
const isBuiltin = (name: string, transient: readonly string[]): boolean =>
  Object.hasOwn(builtins, name) && (builtins[name]!.isReplaceable !== true || transient.includes(name))

const fsckAdvice = (dir: string): string => `${COMMAND} fsck ${inShell(dir)}, while no node runs`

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
 * Checks that the config has the plugins that the data needs. The check is omitted if the data needs no plugin. An application
 * may pass its plugins to `open`, so the check fails only for a config file whose node is not running.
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
    // `auth: false` is a choice to serve clients without tokens.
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
    const found = [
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
    return [{ ...about, result: hasFile && !isRunning ? 'failed' : 'warning', found, next }]
  } catch (error) {
    const found = messageOf(error)
    return [{ ...about, result: 'warning', found, expected: 'readable files', next: fsckAdvice(dir) }]
  }
}
