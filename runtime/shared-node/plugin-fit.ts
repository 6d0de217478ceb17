/** Compares the plugins of a process and their settings with those of the shared node and of its data, and says what to do if they do not fit. */
import { retireCommand } from '../../core/base/hints.ts'
import { ConcordError } from '../../core/errors.ts'
import { slicesOf } from '../../engine/plugin-host/host.ts'
import { wantedSettingsOf } from '../../engine/plugin-host/state/wanted-settings.ts'
import { type ConfigDigests, settingsDigestOf } from '../config/digests.ts'
import type { ResolvedConfig } from '../config/index.ts'
import {
  type NodeProfile,
  type PluginVersions,
  type WantedSettings,
  unmetPlugins,
} from '../protocol/standby.ts'

const SECTION = 'plugins.'

export function pluginVersionsOf({ definitions }: ResolvedConfig): PluginVersions {
  const slices = new Map(slicesOf(Object.values(definitions)).map(({ name, version }) => [name, version]))
  return Object.fromEntries(Object.keys(definitions).map((name) => [name, slices.get(name) ?? 0]))
}

/** Throws like `wantedSettingsOf`. */
export function settingsOf({ definitions, plugins }: ResolvedConfig): Record<string, WantedSettings> {
  const settings: Record<string, WantedSettings> = {}
  for (const { name, version } of slicesOf(Object.values(definitions))) {
    const text = wantedSettingsOf(definitions[name]!, plugins[name] as object)
    if (text !== undefined) settings[name] = { digest: settingsDigestOf(text), version }
  }
  return settings
}

/**
 * The plugins whose settings a node of an earlier version may lack. It does not compare settings, so they are those with settings
 * whose options differ. COMPAT(wire, e996b295)
 */
export const doubtedPlugins = (
  settings: Readonly<Record<string, WantedSettings>>,
  digests: ConfigDigests,
  { config = {}, unserved }: NodeProfile,
): string[] =>
  Object.keys(unserved === undefined ? settings : {}).filter(
    (name) => (config[SECTION + name] ?? digests[SECTION + name]) !== digests[SECTION + name],
  )

const pluginsOfNode = ({ config = {} }: NodeProfile): string[] =>
  Object.keys(config)
    .filter((section) => section.startsWith(SECTION))
    .map((section) => section.slice(SECTION.length))

/** The plugins that the node has on, and `plugins` lacks. */
export const onlyOnNode = (plugins: PluginVersions, profile: NodeProfile): string[] =>
  pluginsOfNode(profile).filter((name) => !Object.hasOwn(plugins, name))

/** The error for a process that could never take over. */
export function unfitForData(
  plugins: PluginVersions,
  { required = {} }: NodeProfile,
  dir: string,
): ConcordError | undefined {
  const [name] = unmetPlugins(plugins, required)
  if (name === undefined) return undefined
  const text = `this process could never take over the shared node: the data needs the plugin "${name}" (version ${required[name]} of its data), and this config has it off, or in an earlier version. Turn it on, in that version or a later one: plugins: { '${name}': true }. To remove the plugin, stop using it, run "${retireCommand(name, dir)}" while the node still runs, and start this process again`
  return new ConcordError('SLICE_MISSING', text, { details: { plugin: name, dir } })
}

/**
 * The error for a process that would refuse all calls after a takeover. A node of an earlier version has tokens if it
 * checks them. COMPAT(wire, e996b295)
 */
export function unfitForTokens(
  { tokenPlugin: name, plugins }: ResolvedConfig,
  profile: NodeProfile,
  dir: string,
): ConcordError | undefined {
  if (name === undefined || plugins[name] !== undefined) return undefined
  if (!(profile.hasTokens ?? pluginsOfNode(profile).includes(name))) return undefined
  const text = `this process could never take over the shared node: the store has tokens, and this config does not mention plugins.${name}. Turn it on, or set plugins: { ${name}: false } to serve clients without tokens`
  return new ConcordError('SLICE_MISSING', text, { details: { plugin: name, dir } })
}

/** The error for a process whose settings of the plugins `names` the node lacks, although it has claimed the node. */
export function unservedSettings(
  names: readonly string[],
  plugins: PluginVersions,
  profile: NodeProfile,
  dir: string,
): ConcordError | undefined {
  if (names.length === 0) return undefined
  const text = `this config has other options for ${listed(names)} than the shared node, and this process cannot take the node over: ${obstacleOf(plugins, profile)}`
  return new ConcordError('SLICE_MISSING', text, { details: { plugin: names[0], plugins: names, dir } })
}

/** The error for a process whose plugins the node lacks, although it has claimed the node. */
export function unservedPlugins(
  plugins: PluginVersions,
  profile: NodeProfile,
  dir: string,
): ConcordError | undefined {
  if (profile.config === undefined) return undefined
  const ofNode = pluginsOfNode(profile)
  const lacking = Object.keys(plugins).filter((name) => !ofNode.includes(name))
  if (lacking.length === 0) return undefined
  const text = `this config turns on ${listed(lacking)}, which the shared node runs without, and this process cannot take the node over: ${obstacleOf(plugins, profile)}`
  return new ConcordError('PLUGIN_NOT_ENABLED', text, {
    details: { plugin: lacking[0], plugins: lacking, dir },
  })
}

function obstacleOf(plugins: PluginVersions, profile: NodeProfile): string {
  const restart = 'stop all processes that have opened the directory, and start them with the new config'
  if (profile.required === undefined)
    return `its owner has an earlier version of concord-kv, which cannot hand it over. Deploy this version with the previous plugins first, or ${restart}`
  if (profile.handsOver !== true)
    return 'it runs in a process of its own ("npx concord-kv start"), or in one without shared: true. Restart that process with the new config first'
  return `the other processes would lose ${listed(onlyOnNode(plugins, profile))}. Keep that on here, and turn it off in a later release, or ${restart}`
}

const listed = (names: readonly string[]): string => names.map((name) => SECTION + name).join(', ')
