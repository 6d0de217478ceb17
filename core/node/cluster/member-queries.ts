/**
 * Asks the members for what the log alone does not show: whether all have the same state, whether all support
 * a setting or a slice, and the status of each.
 */
import { stateHash } from '../../machine/index.ts'
import { APPLY_VERSION } from '../../machine/settings.ts'
import type { MemberState, MemberStatus, MemoryLimits } from '../../api/types.ts'
import { VERSION } from '../../base/version.ts'
import { SettingsAgreement, type AgreementOwner } from './agreement.ts'
import { Divergence, type DivergenceOwner } from './divergence.ts'
import type { DriverStart } from '../node-state.ts'
import { memberStates } from './member-states.ts'
import type { Network } from '../peers/network.ts'
import { type Objection, objections, objectionToSlice, refuseSlice } from './support-check.ts'
import type { CallDeadline } from '../replicated-log.ts'
import { objectionToRetirement } from './retirement.ts'
import type { NodeContext } from '../node-context.ts'

type MemberQueriesOwner = DivergenceOwner & AgreementOwner & Pick<NodeContext, 'wallMs' | 'status' | 'ledBy'>

export class MemberQueries {
  readonly divergence: Divergence
  readonly agreement: SettingsAgreement
  readonly #owner: MemberQueriesOwner
  readonly #network: Network
  readonly #urls: DriverStart['urls']
  readonly #memory: MemoryLimits

  constructor(
    owner: MemberQueriesOwner,
    network: Network,
    start: Pick<DriverStart, 'wanted' | 'urls'>,
    memory: MemoryLimits,
  ) {
    this.#memory = memory
    this.#owner = owner
    this.#network = network
    this.#urls = start.urls
    this.divergence = new Divergence(owner, network)
    this.agreement = new SettingsAgreement(owner, network, start.wanted ?? {})
  }

  /** The state that this node reports to other members on request. */
  get state(): MemberState {
    const { role, term, ready, commitIndex, appliedIndex, lastIndex, snapshotIndex } = this.#owner.status()
    const machine = this.#owner.machine()
    const { revision } = machine
    const hash = { hash: stateHash(machine), index: machine.appliedIndex }
    const log = { commitIndex, appliedIndex, lastIndex, snapshotIndex }
    const wallMs = this.#owner.wallMs()
    const urls = Object.fromEntries(this.#urls ?? [])
    return {
      role,
      term,
      ready,
      ...log,
      revision,
      version: VERSION,
      maxApplyVersion: APPLY_VERSION,
      stateHash: hash,
      wallMs,
      urls,
      memory: this.#memory,
    }
  }

  memberStates(deadline: CallDeadline): Promise<MemberStatus[]> {
    const { state } = this
    const asker = { self: this.#owner.self(), state, nowMs: () => this.#owner.nowMs() }
    return memberStates(asker, this.#owner.status().members, this.#network, deadline)
  }

  async confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void> {
    // Before the cluster is founded this node knows no members, so none could object.
    await this.#owner.ledBy(deadline)
    const call = { kind: 'slice', name, version } as const
    refuseSlice(name, version, await objections(this.#owner, this.#network, call, deadline))
  }

  async confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    await this.#owner.ledBy(deadline)
    if (this.#owner.machine().settings.applyVersion < applyVersion)
      await this.agreement.confirm({ applyVersion }, deadline)
  }

  async raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    await this.#owner.ledBy(deadline)
    if (this.#owner.machine().settings.applyVersion < applyVersion)
      await this.agreement.raise({ applyVersion }, deadline)
  }

  /** Why this node does not support a slice; empty when it does. */
  objectionToSlice(name: string, version: number): string {
    return objectionToSlice(this.#owner.machine(), name, version)
  }

  /** Why this node still needs the slices that were retired up to `index`; empty when it does not. */
  objectionToRetirement(index: number): string {
    return objectionToRetirement(this.#owner.machine(), this.#owner.status().snapshotIndex, index)
  }

  /** The same of all members, including this node. */
  async objectionsToRetirement(index: number, deadline: CallDeadline): Promise<Objection[]> {
    const others = await objections(this.#owner, this.#network, { kind: 'retired', index }, deadline)
    const reason = this.objectionToRetirement(index)
    const self = this.#owner.self()
    const member = this.#owner.membership().members[self]?.name ?? self
    return reason === '' ? others : [...others, { member, reason, isAnswer: true }]
  }

  /** Called at every tick. */
  consider(): void {
    this.divergence.consider()
    this.agreement.consider()
  }
}
