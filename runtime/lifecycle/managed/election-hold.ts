/**
 * Keeps a node that has restarted with its disk out of elections, until its data is known to be current. Otherwise it
 * could elect a leader on outdated data. This is a synchronous state machine: end-watch.ts reports the events.
 *
 *   Phase          The node                                      Event            Next phase
 *   lastVoter      has recorded the end; abstains                resumed          restarted
 *                                                                leaderFound      floorUnknown
 *   restarted      abstains whenever it has no verdict           survivorFound    member
 *                                                                leaderFound      floorUnknown if it abstains, or member
 *   floorUnknown   follows a leader that may be below the        floorKnown       member
 *                  floor; votes, but does not campaign
 *   member         needs no verdict                              leaderFound      floorUnknown if it abstains
 *
 * Other events leave the phase as it is. In every phase, the latest verdict applies too: with "outdated" the node
 * abstains, and with "behind" it does not campaign.
 *
 * Invariants: no phase leads back to `lastVoter`, and only `lastVoter` leads to `restarted`. A verdict of "outdated" is
 * lifted only by a new verdict or by a leader, never by a failure to get a verdict.
 */
import type { DiskVerdict } from '../../../engine/plugin.ts'

type Phase = 'lastVoter' | 'restarted' | 'floorUnknown' | 'member'

export class ElectionHold {
  /** The node has started with data, and its keeper gives verdicts. Otherwise there is no verdict to wait for. */
  readonly #canBeJudged: boolean
  #phase: Phase
  #verdict: DiskVerdict | undefined

  constructor(start: { readonly mustResume: boolean; readonly canBeJudged: boolean }) {
    this.#canBeJudged = start.canBeJudged
    this.#phase = start.mustResume ? 'lastVoter' : 'restarted'
  }

  /** Whether the node must neither campaign nor vote. */
  get abstains(): boolean {
    return this.#phase === 'lastVoter' || this.awaitsVerdict || this.#verdict?.data === 'outdated'
  }

  /** Whether the node must not campaign. Unlike `abstains`, this does not keep it from voting. */
  get staysFollower(): boolean {
    return this.#phase === 'floorUnknown' || this.#verdict?.data === 'behind'
  }

  get awaitsVerdict(): boolean {
    const needsVerdict = this.#canBeJudged && (this.#phase === 'lastVoter' || this.#phase === 'restarted')
    return needsVerdict && this.#verdict === undefined
  }

  get phase(): Phase {
    return this.#phase
  }

  get verdict(): DiskVerdict | undefined {
    return this.#verdict
  }

  /** @param verdict undefined if the keeper's answer gives none that the node may rely on. */
  judged(verdict: DiskVerdict | undefined): void {
    this.#verdict = verdict
  }

  /** A verdict in favor of the data may no longer be true. */
  judgingFailed(): void {
    if (this.#verdict?.data !== 'outdated') this.#verdict = undefined
  }

  resumed(): void {
    if (this.#phase === 'lastVoter') this.#phase = 'restarted'
  }

  /** No new cluster is founded while DNS lists a survivor, so the node needs no verdict. */
  survivorFound(): void {
    if (this.#phase === 'restarted') this.#phase = 'member'
  }

  /** Also reported while the node has no cluster. */
  leaderFound(): void {
    if (this.abstains) this.#phase = 'floorUnknown'
    else if (this.#phase === 'restarted') this.#phase = 'member'
    this.#verdict = undefined
  }

  floorKnown(): void {
    if (this.#phase === 'floorUnknown') this.#phase = 'member'
  }
}
