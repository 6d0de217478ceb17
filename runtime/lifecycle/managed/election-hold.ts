/**
 * Keeps a node that has returned with its disk out of elections, until its data is known to be current. Otherwise it
 * could elect a leader on outdated data. end-watch.ts drives this class, and explains the terms.
 *
 *   The node                                    may vote   may campaign
 *   has no verdict on its data yet              no         no
 *   is the last voter, and has yet to resume    no         no
 *   has the verdict "outdated"                  no         no
 *   has the verdict "behind"                    yes        no
 *   may not know the floor                      yes        no
 */
import type { DiskCall, DiskVerdict, EndKeeper } from '../../../engine/plugin.ts'
import type { EndWatchParts } from './end-watch.ts'
import type { RevisionFloor } from './revision-floor.ts'

/** The result of `askKeeper`. With `usable`, nothing speaks against the data, but the hold may still last. */
type Standing =
  | { readonly kind: 'ended' | 'resumed' | 'usable' }
  | { readonly kind: 'outdated'; readonly reason: string }

export class ElectionHold {
  readonly #parts: EndWatchParts
  /** The node has started on its data, and has since found neither a leader nor a survivor. */
  #needsVerdict: boolean
  #verdict: DiskVerdict | undefined
  #mustResume: boolean
  /** This node has followed a leader while it was still abstaining. That leader may not have skipped revisions yet. */
  #lacksFloor = false

  constructor(parts: EndWatchParts, { isLastVoter }: { isLastVoter: boolean }) {
    const keeper = parts.firstState.keeper?.end
    this.#parts = parts
    this.#needsVerdict = parts.identity.clusterId !== '' && keeper?.judge !== undefined
    this.#mustResume = isLastVoter && keeper !== undefined
  }

  /** Whether the node must neither campaign nor vote. */
  get abstains(): boolean {
    return this.#mustResume || this.awaitsVerdict || this.#verdict?.data === 'outdated'
  }

  /** Whether the node must not campaign. Unlike `abstains`, this does not keep it from voting. */
  get staysFollower(): boolean {
    return this.#verdict?.data === 'behind' || this.#lacksFloor
  }

  get awaitsVerdict(): boolean {
    return this.#needsVerdict && this.#verdict === undefined
  }

  get verdict(): DiskVerdict | undefined {
    return this.#verdict
  }

  /** This node is the last voter, and the keeper has yet to let it resume. */
  get mustResume(): boolean {
    return this.#mustResume
  }

  get lacksFloor(): boolean {
    return this.#lacksFloor
  }

  floorConfirmed(): void {
    this.#lacksFloor = false
  }

  /** No new cluster is founded while DNS lists a survivor, so the node needs no verdict. */
  survivorFound(): void {
    this.#needsVerdict = false
  }

  /** The node has a leader, or no cluster. Only a doubt about the floor can remain. */
  release(): void {
    if (this.abstains) this.#lacksFloor = true
    this.#needsVerdict = false
    this.#mustResume = false
    this.#verdict = undefined
  }

  /**
   * Gets a new verdict on the node's data, if it has any, and lets the last voter resume. No verdict is reused, because
   * another cluster may have come and gone meanwhile.
   */
  async askKeeper(keeper: EndKeeper, call: DiskCall, floor: RevisionFloor): Promise<Standing> {
    const { identity, otherClusters } = this.#parts
    let verdict: DiskVerdict | undefined
    try {
      verdict = await (identity.clusterId === '' ? undefined : keeper.judge?.(call))
    } catch (error) {
      // A verdict in favor of the data may no longer be true.
      if (this.#verdict?.data !== 'outdated') this.#verdict = undefined
      throw error
    }
    if (verdict?.data === 'ended') return { kind: 'ended' }
    if (verdict?.data === 'outdated') {
      this.#verdict = verdict
      return { kind: 'outdated', reason: verdict.reason }
    }

    // While another cluster of this name may be running, do not keep a verdict of "current" or "behind", and do not
    // resume. That cluster can still write, and may be about to restore the last backup.
    const isBesideOtherCluster = otherClusters?.abstains === true
    this.#verdict = isBesideOtherCluster ? undefined : verdict
    if (verdict?.highest !== undefined) floor.set(verdict.highest, call.signal)
    this.#lacksFloor = false
    if (!this.#mustResume || isBesideOtherCluster) return { kind: 'usable' }

    const hasResumed = await keeper.resume(call)
    if (!hasResumed) return { kind: 'ended' }
    this.#mustResume = false
    return { kind: 'resumed' }
  }
}
