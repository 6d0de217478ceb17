/**
 * Replicated settings of a cluster. Their values are in the log; a config only requests one. The leader
 * writes a requested value to the log when every member has confirmed that it supports the value, and
 * requests the same. So a limit is changed by changing every config, and takes effect on all members at the
 * same index.
 *
 * A node that does not support a value in the log stops when it applies that entry, and does not start again
 * (`UNSUPPORTED`).
 */
import { ConcordError } from '../../errors.ts'
import { checkSettings, encodeSettings, USERS } from '../../machine/index.ts'
import type { Settings } from '../../machine/index.ts'
import type { SettingValues } from './member-data.ts'
import { objections } from './support-check.ts'
import type { CallDeadline } from '../replicated-log.ts'
import type { NodeState } from '../node-state.ts'

/** Between two attempts. */
export const ROUND_MS = 2000

export class SettingsAgreement {
  readonly #node: NodeState
  readonly #wanted: SettingValues
  #askedAtMs = -Infinity
  #asking = false
  #reported = ''

  /** @param wanted by this node's config. */
  constructor(node: NodeState, wanted: SettingValues) {
    this.#node = node
    this.#wanted = wanted
  }

  /**
   * Called at every tick. Asks the members if this node leads, and its config requests other values than
   * those in the log.
   */
  maybeAgree(): void {
    const now = this.#node.nowMs()
    if (!this.#node.leads || this.#asking || now - this.#askedAtMs < ROUND_MS) return
    const { settings } = this.#node.machine
    const others = Object.entries(this.#wanted).filter(
      ([name, value]) => settings[name as keyof Settings] !== value,
    )
    if (others.length === 0) return
    this.#asking = true
    this.#askedAtMs = now
    void this.#agree(Object.fromEntries(others))
      // Then the leader tries again; the settings show whether this attempt had a result.
      .catch(() => undefined)
      .finally(() => (this.#asking = false))
  }

  async #agree(values: SettingValues): Promise<void> {
    const [objection] = await objections(this.#node, { kind: 'settings', values })
    if (objection !== undefined) return this.#report(values, `${objection.member}: ${objection.reason}`)
    this.#reported = ''
    await this.#node.proposeInternal((writer) => encodeSettings(writer, { space: USERS }, values))
  }

  /**
   * Asks every member whether it supports these values, which are not in any config.
   *
   * @throws `UNSUPPORTED`, `NOT_READY` - the member that the error names does not, or has not answered.
   */
  async confirm(values: SettingValues, deadline: CallDeadline): Promise<void> {
    const found = await objections(this.#node, { kind: 'settings', values }, deadline)
    const objection = found.find(({ isAnswer }) => isAnswer) ?? found[0]
    if (objection === undefined) return
    const { member, reason, isAnswer } = objection
    const text = isAnswer
      ? `the version of ${member} does not support this: ${reason}. Update every member, learners too`
      : `${member} has not confirmed that its version supports this: ${reason}. Every member has to, learners too: start it, or remove it from the cluster`
    throw new ConcordError(isAnswer ? 'UNSUPPORTED' : 'NOT_READY', text, { details: { member } })
  }

  /** Like `confirm`, and then writes the values to the log. */
  async raise(values: SettingValues, deadline: CallDeadline): Promise<void> {
    await this.confirm(values, deadline)
    await this.#node.proposeInternal((writer) => encodeSettings(writer, { space: USERS }, values))
  }

  #report(values: SettingValues, why: string): void {
    if (why !== this.#reported) this.#node.events.disagreed(values, why)
    this.#reported = why
  }

  /** Why this node does not support these values, or has others in its config; empty if neither is so. */
  objection(values: SettingValues): string {
    const lack = checkSettings(values)
    if (lack !== undefined) return lack.message
    const other = Object.keys(values).find(
      (name) => name !== 'applyVersion' && this.#wanted[name] !== values[name],
    )
    return other === undefined ? '' : `its config has ${other} ${String(this.#wanted[other] ?? 'not set')}`
  }
}
