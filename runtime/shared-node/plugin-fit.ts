/**
 * Checks that a process fits the node that it shares with other processes, and builds errors that say what to do if
 * not.
 *
 * With the config option `shared`, several processes open one data directory. One of them, the owner, runs the node,
 * and the others are its clients. Each has its own config, so their plugins may differ, for example during a
 * deployment. The node describes itself to a process in a `NodeProfile`, and process-config.ts uses this file to look
 * for two problems:
 *
 * - The process is "unfit" if it could not run the node after the owner has gone. For example, the data needs a plugin
 *   that the process has turned off.
 * - The process is "unserved" if the node lacks one of its plugins, or its settings for a plugin. The process can
 *   "claim" the node, which asks the owner to hand the node over. The errors here are for a claim that has not helped.
 *
 * A plugin's "slice" is its part of the replicated state, and has a version. Its "settings" are the values that the
 * plugin derives from its options and stores with the slice, so that all members of a cluster use the same ones.
 */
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

/** A config is compared by one hash ("digest") for each section. A plugin's section is this prefix plus its name. */
const SECTION = 'plugins.'

/** Maps each plugin that the config turns on to the version of its slice, or to 0 if it has no slice. */
export function pluginVersionsOf({ definitions }: ResolvedConfig): PluginVersions {
  const slices = new Map(slicesOf(Object.values(definitions)).map(({ name, version }) => [name, version]))
  return Object.fromEntries(Object.keys(definitions).map((name) => [name, slices.get(name) ?? 0]))
}

/**
 * Maps each plugin that has settings to a digest of the settings that this config wants, and the version of its slice.
 *
 * @throws `PLUGIN_FAILED`, `PLUGIN_INVALID`, `CONFIG_INVALID` - a plugin's function for its settings has thrown, has
 *   not returned JSON data, or has returned too much.
 */
export function settingsOf({ definitions, plugins }: ResolvedConfig): Record<string, WantedSettings> {
  const settings: Record<string, WantedSettings> = {}
  for (const { name, version } of slicesOf(Object.values(definitions))) {
    const text = wantedSettingsOf(definitions[name]!, plugins[name] as object)
    if (text !== undefined) settings[name] = { digest: settingsDigestOf(text), version }
  }
  return settings
}

/**
 * Returns the plugins whose settings on the node may differ from those of this process. The list is empty for a node of
 * this version, which compares the settings itself and reports the differences in `unserved`.
 *
 * COMPAT(wire, e996b295): a node of an earlier version sends no `unserved`, so this function has to guess. It returns
 * each plugin that has settings and is configured differently on the node. That may be too many plugins, because not
 * every option affects the settings.
 */
export const doubtedPlugins = (
  settings: Readonly<Record<string, WantedSettings>>,
  digests: ConfigDigests,
  { config = {}, unserved }: NodeProfile,
): string[] =>
  Object.keys(unserved === undefined ? settings : {}).filter(
    (name) => (config[SECTION + name] ?? digests[SECTION + name]) !== digests[SECTION + name],
  )

/** The plugins that the node has turned on. Each of them has a section among the digests of the node's config. */
const pluginsOfNode = ({ config = {} }: NodeProfile): string[] =>
  Object.keys(config)
    .filter((section) => section.startsWith(SECTION))
    .map((section) => section.slice(SECTION.length))

/** The plugins that are on in the node, but not in the process whose plugins are `plugins`. */
export const onlyOnNode = (plugins: PluginVersions, profile: NodeProfile): string[] =>
  pluginsOfNode(profile).filter((name) => !Object.hasOwn(plugins, name))

/**
 * Returns an error if the process could not start a node on this data, because it lacks a plugin that the data
 * requires, or has a lower version of that plugin's slice.
 */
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
 * Returns an error if the store has access tokens, and the config does not mention the plugin that checks them. A node
 * with that config would refuse all calls, so this process must not take over. Turning the plugin off explicitly is
 * allowed.
 *
 * COMPAT(wire, e996b295): a node of an earlier version does not send `hasTokens`. Its store is assumed to have tokens
 * if the node runs that plugin.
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

/** Returns the error for a node that still lacks this process's settings for the plugins `names`, if there are any. */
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

/** Returns an error if the node still lacks a plugin that this process has turned on. */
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

/** Says why the owner has not handed the node over, and what the operator can do. The text ends an error message. */
function obstacleOf(plugins: PluginVersions, profile: NodeProfile): string {
  const restart = 'stop all processes that have opened the directory, and start them with the new config'
  if (profile.required === undefined)
    return `its owner has an earlier version of concord-kv, which cannot hand it over. Deploy this version with the previous plugins first, or ${restart}`
  if (profile.handsOver !== true)
    return 'it runs in a process of its own ("npx concord-kv start"), or in one without shared: true. Restart that process with the new config first'
  return `the other processes would lose ${listed(onlyOnNode(plugins, profile))}. Keep that on here, and turn it off in a later release, or ${restart}`
}

const listed = (names: readonly string[]): string => names.map((name) => SECTION + name).join(', ')
