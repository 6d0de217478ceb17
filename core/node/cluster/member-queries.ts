/**
 * Asks the members for what the log alone does not show: whether all have the same state, whether all support
 * a setting or a slice, and the status of each.
 */
import { stateHash } from '../../machine/index.ts'
import { APPLY_VERSION } from '../../machine/settings.ts'
import type { MemberState, MemberStatus } from '../../api/types.ts'
import { VERSION } from '../../base/version.ts'
import { SettingsAgreement } from './agreement.ts'
import { Divergence } from './divergence.ts'
import type { NodeStart, NodeState } from '../node-state.ts'
import { memberStates } from './member-states.ts'
import { type Objection, objections, objectionToSlice, refuseSlice } from './support-check.ts'
import type { CallDeadline } from '../replicated-log.ts'
import { objectionToRetirement } from './retirement.ts'

export class MemberQueries {
  readonly divergence: Divergence
  readonly agreement: SettingsAgreement
  readonly #node: NodeState
  readonly #urls: NodeStart['urls']

  constructor(node: NodeState, start: NodeStart) {
    this.#node = node
    this.#urls = start.urls
    this.divergence = new Divergence(node, node.ports.network)
    this.agreement = new SettingsAgreement(node, node.ports.network, start.wanted ?? {})
  }

  /** The state that this node reports to other members on request. */
  get state(): MemberState {
    const { role, term, ready, commitIndex, appliedIndex, lastIndex, snapshotIndex } = this.#node.status()
    const machine = this.#node.machine
    const { revision } = machine
    const hash = { hash: stateHash(machine), index: machine.appliedIndex }
    const log = { commitIndex, appliedIndex, lastIndex, snapshotIndex }
    const wallMs = this.#node.ports.clock.wallMs()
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
      memory: this.#node.memory.own,
    }
  }

  memberStates(deadline: CallDeadline): Promise<MemberStatus[]> {
    const { state } = this
    const asker = { self: this.#node.id, state, nowMs: () => this.#node.nowMs() }
    return memberStates(asker, this.#node.status().members, this.#node.ports.network, deadline)
  }

  async confirmSlice(name: string, version: number, deadline: CallDeadline): Promise<void> {
    // Before the cluster is founded this node knows no members, so none could object.
    await this.#node.readPoint('strong', 0, deadline)
    const call = { kind: 'slice', name, version } as const
    refuseSlice(name, version, await objections(this.#node, this.#node.ports.network, call, deadline))
  }

  async confirmApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    await this.#node.readPoint('strong', 0, deadline)
    if (this.#node.machine.settings.applyVersion < applyVersion)
      await this.agreement.confirm({ applyVersion }, deadline)
  }

  async raiseApplyVersion(applyVersion: number, deadline: CallDeadline): Promise<void> {
    await this.#node.readPoint('strong', 0, deadline)
    if (this.#node.machine.settings.applyVersion < applyVersion)
      await this.agreement.raise({ applyVersion }, deadline)
  }

  /** Why this node does not support a slice; empty when it does. */
  objectionToSlice(name: string, version: number): string {
    return objectionToSlice(this.#node.machine, name, version)
  }

  /** Why this node still needs the slices that were retired up to `index`; empty when it does not. */
  objectionToRetirement(index: number): string {
    return objectionToRetirement(this.#node.machine, this.#node.status().snapshotIndex, index)
  }

  /** The same of all members, including this node. */
  async objectionsToRetirement(index: number, deadline: CallDeadline): Promise<Objection[]> {
    const others = await objections(
      this.#node,
      this.#node.ports.network,
      { kind: 'retired', index },
      deadline,
    )
    const reason = this.objectionToRetirement(index)
    const self = this.#node.id
    const member = this.#node.membership.members[self]?.name ?? self
    return reason === '' ? others : [...others, { member, reason, isAnswer: true }]
  }
}
