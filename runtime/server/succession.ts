/**
 * Decides which of the processes that share a node runs it next, and whether the node closes for one of them.
 *
 * A claim is granted only to a process that has all plugins of the node and more. So no process loses a plugin by it, and the
 * node cannot move back and forth.
 */
import { type Candidacy, type NodeProfile, type PluginVersions, unmetPlugins } from '../protocol/standby.ts'

export interface SuccessionOptions {
  /** The names of the node's plugins. */
  readonly plugins: readonly string[]
  /** See `NodeProfile`. */
  readonly configDigests: () => NodeProfile['config']
  readonly required: () => PluginVersions
  /** Begins to close the node for another process. Undefined if the node's process cannot go on as a client. */
  readonly handOver: (() => void) | undefined
}

interface Standby {
  readonly standby: Candidacy | undefined
}

export class Succession {
  readonly #options: SuccessionOptions | undefined
  #isClosing = false
  #claimant: Standby | undefined

  constructor(options: SuccessionOptions | undefined) {
    this.#options = options
  }

  get isClaimed(): boolean {
    return this.#claimant !== undefined
  }

  /** Undefined if the node closes, possibly because of this candidacy. */
  admit(session: Standby, candidacy: Candidacy): NodeProfile | undefined {
    if (this.#isClosing) return undefined
    if (this.#options === undefined) return {}
    const { configDigests, required, handOver } = this.#options
    if (handOver === undefined || !this.#isGranted(candidacy, this.#options))
      return { config: configDigests(), required: required(), handsOver: handOver !== undefined }
    this.#isClosing = true
    this.#claimant = session
    handOver()
    return undefined
  }

  /**
   * Admits no further standby, and returns the successor. Without a claimant, that is the one that can start on the data and has
   * most of the plugins that the standbys have on. Among equals it is the youngest, because a rolling restart ends the older ones
   * next.
   */
  appoint(standbys: readonly Standby[]): Standby | undefined {
    this.#isClosing = true
    if (this.#claimant !== undefined) return this.#claimant
    const required = this.#options?.required() ?? {}
    const rankOf = ({ standby: { sinceMs, plugins } = {} }: Standby): number[] => [
      Number(sinceMs !== undefined),
      // A standby of an earlier version names no plugins, and may have the required ones.
      Number(plugins === undefined || unmetPlugins(plugins, required).length === 0),
      // A dedicated process of such a version keeps its precedence.
      plugins === undefined && sinceMs === Infinity ? Infinity : Object.keys(plugins ?? {}).length,
      sinceMs ?? 0,
    ]
    return standbys.toSorted((a, b) => compareRanks(rankOf(a), rankOf(b))).at(-1)
  }

  #isGranted({ claimsNode, plugins }: Candidacy, { plugins: own, required }: SuccessionOptions): boolean {
    if (claimsNode !== true || plugins === undefined) return false
    const hasMore =
      Object.keys(plugins).length > own.length && own.every((name) => Object.hasOwn(plugins, name))
    return hasMore && unmetPlugins(plugins, required()).length === 0
  }
}

function compareRanks(one: readonly number[], other: readonly number[]): number {
  const at = one.findIndex((value, index) => value !== other[index])
  return at === -1 ? 0 : one[at]! - other[at]!
}

/** The fields that have the expected types: the rest of the node relies on them. */
export function candidacyIn(sent: unknown): Candidacy {
  const { sinceMs, plugins, claimsNode } = Object(sent) as Record<string, unknown>
  return {
    sinceMs: typeof sinceMs === 'number' ? sinceMs : undefined,
    plugins: typeof plugins === 'object' && plugins !== null ? (plugins as PluginVersions) : undefined,
    claimsNode: claimsNode === true,
  }
}
