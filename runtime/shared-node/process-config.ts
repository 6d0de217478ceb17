/**
 * Compares the config of this process with the node that it shares with other processes. Their configs may differ, for
 * example during a deployment. The node describes itself in a "profile": its config, and the plugins that its data needs.
 *
 * - The process is "unfit" if it could never take over, for example because it lacks a plugin that the data needs.
 * - It is "unserved" if the node lacks one of its plugins, or its "settings": the options of plugins that are stored with
 *   the replicated data.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ConcordError } from '../../core/errors.ts'
import { type ConfigDigests, differences, digestsOf } from '../config/digests.ts'
import type { ResolvedConfig } from '../config/index.ts'
import type { NodeProfile, PluginVersions, WantedSettings } from '../protocol/standby.ts'
import {
  doubtedPlugins,
  onlyOnNode,
  pluginVersionsOf,
  settingsOf,
  unfitForData,
  unfitForTokens,
  unservedPlugins,
  unservedSettings,
} from './plugin-fit.ts'

/**
 * The name of a plugin that cannot exist. A node of an earlier version grants a claim only to a process with more
 * plugins. So a process that differs only in its settings adds this name to its plugins. COMPAT(wire, e996b295)
 */
const OTHER_SETTINGS = '$settings'

/** Whether the node knows the request `candidacy`. A node of an earlier version does not. COMPAT(wire, a02cb9ec) */
export const takesCandidacy = (profile: NodeProfile): boolean => profile.required !== undefined

/** One config, with what is derived from it. It never changes. */
export class ProcessConfig {
  readonly resolved: ResolvedConfig
  readonly plugins: PluginVersions
  readonly settings: Readonly<Record<string, WantedSettings>>
  readonly #digests: ConfigDigests
  readonly #dir: string

  constructor(config: ResolvedConfig, dir: string) {
    this.resolved = config
    this.#digests = digestsOf(config)
    this.plugins = pluginVersionsOf(config)
    this.settings = settingsOf(config)
    this.#dir = dir
  }

  hasSamePluginsAndSettings({ plugins, settings }: ProcessConfig): boolean {
    return isDeepStrictEqual([plugins, settings], [this.plugins, this.settings])
  }

  lacksPluginOf(profile: NodeProfile): boolean {
    return onlyOnNode(this.plugins, profile).length > 0
  }

  /** The sections in which the config of the node differs. */
  differencesFrom({ config }: NodeProfile): string[] {
    return config === undefined ? [] : differences(config, this.#digests)
  }

  whyUnfit(profile: NodeProfile): ConcordError | undefined {
    return unfitForData(this.plugins, profile, this.#dir) ?? unfitForTokens(this.resolved, profile, this.#dir)
  }

  whyUnserved(profile: NodeProfile): ConcordError | undefined {
    const names = profile.unserved ?? this.#guessUnserved(profile)
    return (
      unservedPlugins(this.plugins, profile, this.#dir) ??
      unservedSettings(names, this.plugins, profile, this.#dir)
    )
  }

  // The rest is for a node of an earlier version, which does not compare settings itself. COMPAT(wire, e996b295)

  /** The plugins whose settings such a node may lack. Empty for any other node. */
  doubtedPlugins(profile: NodeProfile): string[] {
    return doubtedPlugins(this.settings, this.#digests, profile)
  }

  /** The plugins that a claim must list, so that the node grants it even if only the settings differ. */
  pluginsForClaim(profile: NodeProfile): PluginVersions {
    const needsExtraPlugin = this.doubtedPlugins(profile).length > 0 && !this.lacksPluginOf(profile)
    return needsExtraPlugin ? { ...this.plugins, [OTHER_SETTINGS]: 0 } : this.plugins
  }

  /**
   * The profile only shows that some option of a plugin differs, which need not be a setting. That is harmless for most
   * plugins. So it counts only for a plugin that must run on every member of the cluster, such as one that transforms
   * values.
   */
  #guessUnserved(profile: NodeProfile): string[] {
    return this.doubtedPlugins(profile).filter(
      (name) => this.resolved.definitions[name]?.everyMember === true,
    )
  }
}
