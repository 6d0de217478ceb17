/**
 * Keeps a write from slipping past a plugin's rule just after the start. A rule is the function `change` of a slice (a
 * plugin's part of the state machine). The machine calls it only once a command in the log has activated the slice, and
 * a new cluster accepts writes before that. So a write of a key that the rule covers waits here for the activation.
 *
 * slice-agreement.ts activates the slices, and decides when there is nothing to wait for.
 */
import type { Write } from '../../../core/api/hook-events.ts'
import type { Slice } from '../../../core/machine/index.ts'
import { MESSAGE_PREFIX } from '../../helpers/message-keys.ts'
import type { CallDeadline } from '../replicated-log.ts'

/**
 * Whether the slice has a rule for the application's keys. The rule for the messages of `db.publish` does not count. The
 * first message activates it, so that a store that never publishes can do without its plugin.
 */
export const hasRule = ({ change, prefix }: Pick<Slice, 'change' | 'prefix'>): boolean =>
  change !== undefined && prefix !== MESSAGE_PREFIX

interface Activation {
  /** Whether the writes that this slice covers have to wait. */
  isAwaited(name: string): boolean
  /** Resolves when they no longer have to. */
  awaitActivation(name: string, deadline: CallDeadline): Promise<void>
}

export class RuleGate {
  readonly #rules: readonly { readonly name: string; readonly prefixes: readonly string[] }[]
  readonly #activation: Activation

  /** @param slices the slices that have a rule. */
  constructor(slices: readonly Slice[], activation: Activation) {
    this.#rules = slices.map(({ name, prefix = '' }) => ({ name, prefixes: [prefix].flat() }))
    this.#activation = activation
  }

  /** Whether no write has to wait, whatever its key. */
  get isOpen(): boolean {
    return !this.#rules.some(({ name }) => this.#activation.isAwaited(name))
  }

  holdsBack(writes: readonly Write[]): boolean {
    return !this.isOpen && this.#awaitedBy(writes).length > 0
  }

  /**
   * Resolves when the writes may be proposed.
   *
   * @throws `NOT_READY` - a slice could not be activated, for example because a member is down.
   */
  async pass(writes: readonly Write[], deadline: CallDeadline): Promise<void> {
    for (const name of this.#awaitedBy(writes)) await this.#activation.awaitActivation(name, deadline)
  }

  /** The names of the slices for which these writes have to wait. */
  #awaitedBy(writes: readonly Write[]): string[] {
    return this.#rules
      .filter(({ name }) => this.#activation.isAwaited(name))
      .filter(({ prefixes }) => writes.some(({ key }) => prefixes.some((prefix) => key.startsWith(prefix))))
      .map(({ name }) => name)
  }
}
