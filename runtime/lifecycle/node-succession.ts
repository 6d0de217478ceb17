/**
 * Succession is the choice of the process that runs a shared node next. This file derives what the config and the state of the
 * node require of those processes.
 */
import type { PluginHost } from '../../engine/plugin-host/host.ts'
import { type Machine, activeSlice, pluginSpace, requiredSlices } from '../../core/machine/index.ts'
import type { Clock } from '../../engine/ports.ts'
import { digestsOf, settingsDigestOf } from '../config/digests.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { type SettingsOfNode, Succession, type SuccessionOptions } from '../server/succession.ts'

export interface SuccessionParts extends Pick<SuccessionOptions, 'handOver' | 'isTakeover'> {
  readonly config: ResolvedConfig
  readonly clock: Clock
  readonly host: PluginHost
  readonly machine: () => Machine
}

export function successionOf({ config, host, machine, ...parts }: SuccessionParts): Succession {
  const { tokenPlugin } = config
  // A node whose own config does not mention the plugin refuses its clients anyway.
  const hasTokens = (): boolean =>
    tokenPlugin !== undefined &&
    config.plugins[tokenPlugin] !== undefined &&
    (pluginSpace(machine(), tokenPlugin)?.count ?? 0) > 0
  const settingsOf = (name: string): SettingsOfNode | undefined => {
    const wanted = host.sliceSettings.get(name)
    if (wanted === undefined) return undefined
    const active = activeSlice(machine(), name)
    const { version, baseVersion = version } = host.slices.find((slice) => slice.name === name)!
    const agreed = active !== undefined && active.version >= baseVersion ? active.settings?.text : undefined
    return {
      wanted: settingsDigestOf(wanted),
      agreed: agreed && settingsDigestOf(agreed),
      version: Math.max(active?.version ?? 0, baseVersion),
    }
  }
  return new Succession({
    ...parts,
    plugins: Object.keys(config.definitions),
    configDigests: () => digestsOf(config),
    required: () => Object.fromEntries(requiredSlices(machine()).map(({ name, version }) => [name, version])),
    hasTokens,
    settingsOf,
  })
}
