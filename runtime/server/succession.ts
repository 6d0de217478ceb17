/**
 * Succession: decides which of the processes that share a node runs it next, whether the node closes for one of them, and whether
 * they agree on the settings of its slices.
 *
 * The settings in effect change when all processes request the same (core/node/agreement/slice-agreement.ts). Until then a plugin
 * keeps to them, and refuses what only its own options would allow. It runs only in the node, so the node can serve a process that
 * requests the settings in effect, or the same as the node. Any other process has to take the node over, or cannot connect.
 *
 * A claim is granted only to a process that has all plugins of the node, so no process loses a plugin by it. The node cannot move
 * back and forth: a claim adds a plugin, or replaces a node that requests the settings in effect, or comes from a call of `open`.
 */
import type { Clock } from '../../core/ports.ts'
import { type Candidacy, type NodeProfile, type PluginVersions, unmetPlugins } from '../protocol/standby.ts'

const CLOSING = 'the node is closing'
/** After a takeover the other processes have this long to connect, before settings change without them. */
const RECONNECT_MS = 1500

/** The settings of one slice, as hashes. */
export interface SettingsOfNode {
  /** By the node's config. */
  readonly wanted: string
  /** Those in effect. Undefined before the first ones of this version of the slice, which need no consent of the processes. */
  readonly agreed: string | undefined
  /** The version of the slice. The settings of earlier ones cannot be compared. */
  readonly version: number
}

export interface SuccessionOptions {
  readonly clock: Clock
  /** The names of the node's plugins. */
  readonly plugins: readonly string[]
  /** See `NodeProfile`. */
  readonly configDigests: () => NodeProfile['config']
  readonly required: () => PluginVersions
  readonly hasTokens: () => boolean
  /** Undefined unless the node has the plugin, and its slice has settings. */
  readonly settingsOf: (plugin: string) => SettingsOfNode | undefined
  /** Begins to close the node for another process. Undefined if the node's process cannot go on as a client. */
  readonly handOver: (() => void) | undefined
  /** The node follows a shared one, whose processes are about to connect. */
  readonly isTakeover: boolean
}

export interface Standby {
  readonly standby: Candidacy | undefined
}

export class Succession {
  readonly #options: SuccessionOptions
  #isClosing = false
  #claimant: Standby | undefined
  /** From this time on, all processes count as connected. */
  #completeAtMs: number

  constructor(options: SuccessionOptions) {
    this.#options = options
    this.#completeAtMs = options.isTakeover ? Infinity : -Infinity
  }

  get isClaimed(): boolean {
    return this.#claimant !== undefined
  }

  /** Returns a text if the process cannot connect now: the node closes, possibly because of this candidacy, or cannot serve it. */
  admit(session: Standby, candidacy: Candidacy): NodeProfile | string {
    if (this.#isClosing) return CLOSING
    const { clock, configDigests, required, hasTokens, handOver } = this.#options
    // The first process connects as soon as the socket is open.
    this.#completeAtMs = Math.min(this.#completeAtMs, clock.monotonicMs() + RECONNECT_MS)
    const unserved = this.#unserved(candidacy)
    if (handOver !== undefined && this.#isGranted(candidacy, unserved.length > 0)) {
      this.#isClosing = true
      this.#claimant = session
      handOver()
      return CLOSING
    }
    // A dedicated process makes no calls.
    if (unserved.length > 0 && candidacy.isOpening !== true && candidacy.sinceMs !== Infinity)
      return `the replicated options of plugins.${unserved[0]} in this process are neither in effect nor those of the shared node: restart it with the node's config`
    const handsOver = handOver !== undefined
    return { config: configDigests(), required: required(), handsOver, unserved, hasTokens: hasTokens() }
  }

  /** Why the settings that the node requests for this plugin must not take effect yet; empty if they may. */
  objectionTo(plugin: string, standbys: readonly Standby[]): string {
    const own = this.#options.settingsOf(plugin)
    if (own?.agreed === undefined || own.agreed === own.wanted) return ''
    if (standbys.some(({ standby }) => (digestIn(standby, plugin, own) ?? own.wanted) !== own.wanted))
      return 'a process that shares the node has other options for the plugin'
    const isComplete = !this.#isClosing && this.#options.clock.monotonicMs() >= this.#completeAtMs
    return isComplete ? '' : 'the processes that share the node are still connecting'
  }

  /**
   * Admits no further standby, and returns the successor. Without a claimant, that is the one that can start on the data and has
   * most of the plugins that the standbys have on. Among equals it is one that waits for other settings, and would otherwise claim
   * the node; then the youngest, because a rolling restart ends the older ones next.
   */
  appoint(standbys: readonly Standby[]): Standby | undefined {
    this.#isClosing = true
    if (this.#claimant !== undefined) return this.#claimant
    const required = this.#options.required()
    const rankOf = ({ standby = {}, standby: { sinceMs, plugins } = {} }: Standby): number[] => [
      Number(sinceMs !== undefined),
      // A standby of an earlier version names no plugins, and may have the required ones. COMPAT(wire, a02cb9ec)
      Number(plugins === undefined || unmetPlugins(plugins, required).length === 0),
      // A dedicated process of such a version keeps its precedence.
      plugins === undefined && sinceMs === Infinity ? Infinity : Object.keys(plugins ?? {}).length,
      Number(sinceMs === Infinity || this.#differing(standby, ({ agreed }) => [agreed]).length > 0),
      sinceMs ?? 0,
    ]
    return standbys.toSorted((a, b) => compareRanks(rankOf(a), rankOf(b))).at(-1)
  }

  #unserved(candidacy: Candidacy): string[] {
    return this.#differing(candidacy, ({ wanted, agreed }) => [wanted, agreed])
  }

  /** The plugins for which the process requests other settings than the accepted ones. */
  #differing(candidacy: Candidacy, accepted: (own: SettingsOfNode) => (string | undefined)[]): string[] {
    return this.#options.plugins.filter((plugin) => {
      const own = this.#options.settingsOf(plugin)
      if (own === undefined) return false
      const digest = digestIn(candidacy, plugin, own)
      return digest !== undefined && !accepted(own).includes(digest)
    })
  }

  #isGranted({ claimsNode, isOpening, plugins }: Candidacy, isUnserved: boolean): boolean {
    if (claimsNode !== true || plugins === undefined) return false
    const { plugins: own, required, settingsOf } = this.#options
    if (!own.every((name) => Object.hasOwn(plugins, name))) return false
    if (unmetPlugins(plugins, required()).length > 0) return false
    if (Object.keys(plugins).length > own.length) return true
    const isInEffect = (settings?: SettingsOfNode): boolean => settings?.agreed === settings?.wanted
    return isUnserved && (isOpening === true || own.every((name) => isInEffect(settingsOf(name))))
  }
}

/**
 * Undefined if the process lacks the plugin, or has a lower version of its slice, or an earlier version of Concord.
 * COMPAT(wire, e996b295)
 */
function digestIn(candidacy: Candidacy | undefined, plugin: string, own: SettingsOfNode): string | undefined {
  const wanted = candidacy?.settings?.[plugin]
  return (wanted?.version ?? 0) >= own.version ? wanted?.digest : undefined
}

function compareRanks(one: readonly number[], other: readonly number[]): number {
  const at = one.findIndex((value, index) => value !== other[index])
  return at === -1 ? 0 : one[at]! - other[at]!
}

/** The fields that have the expected types: the rest of the node relies on them. */
export function candidacyIn(sent: unknown): Candidacy {
  const { sinceMs, plugins, settings, claimsNode, isOpening } = Object(sent) as Record<string, unknown>
  return {
    sinceMs: typeof sinceMs === 'number' ? sinceMs : undefined,
    plugins: typeof plugins === 'object' && plugins !== null ? (plugins as PluginVersions) : undefined,
    settings:
      typeof settings === 'object' && settings !== null ? (settings as Candidacy['settings']) : undefined,
    claimsNode: claimsNode === true,
    isOpening: isOpening === true,
  }
}
