/** The log of a member whose cluster may await its first state: every read and write also waits for that, and for the floor of its revisions. */
import type { Consistency } from '../../../core/api/types.ts'
import type { FirstState } from './first-state.ts'
import type { AdminRequest, AdminResult } from '../../../engine/node/admin.ts'
import type { ReadPoint } from '../../../engine/node/read-waiters.ts'
import type { AuthorizedCall, CallDeadline, ReplicatedLog } from '../../../engine/node/replicated-log.ts'
import { CatchUpLog } from '../replicated-log/catch-up-log.ts'

export class FirstStateLog extends CatchUpLog {
  readonly #state: FirstState
  readonly #floor: () => number
  readonly #log: ReplicatedLog

  /** `floor` returns `RevisionFloor.awaitedRevision`. */
  constructor(state: FirstState, floor: () => number, ...catchUp: ConstructorParameters<typeof CatchUpLog>) {
    super(...catchUp)
    this.#state = state
    this.#floor = floor
    this.#log = catchUp[0]
  }

  override caughtUp(): void {
    if (!this.#state.isAwaited) super.caughtUp()
  }

  override canReadNow(consistency: Consistency): boolean {
    return !this.#state.isAwaited && this.#floorOf(consistency) === 0 && super.canReadNow(consistency)
  }

  override async readPoint(
    consistency: Consistency,
    minRevision: number,
    deadline: CallDeadline,
  ): Promise<ReadPoint> {
    // First, because a node without a leader has a better reason to give.
    const point = await super.readPoint(consistency, minRevision, deadline)
    if (!this.#state.isAwaited && this.#floorOf(consistency) === 0) return point
    await this.#state.wait(deadline)
    return super.readPoint(consistency, Math.max(minRevision, this.#floorOf(consistency)), deadline)
  }

  #floorOf(consistency: Consistency): number {
    return consistency === 'eventual' ? 0 : this.#floor()
  }

  /** Does not wait for the first state, whose restore may need a change of the members. */
  override async operate(operation: AdminRequest, call: AuthorizedCall): Promise<AdminResult> {
    if (!this.#state.isAwaited) return super.operate(operation, call)
    await super.readPoint('leader', 0, call)
    return this.#state.isAwaited ? this.#log.operate(operation, call) : super.operate(operation, call)
  }

  get changeLog(): ReplicatedLog['changeLog'] {
    return this.#log.changeLog
  }
}
