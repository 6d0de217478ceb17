/**
 * Holds the config with which this process asks for a node and would start one. A later call of `open` may bring a new
 * config. The switch to it works like a transaction: the new config is in use at once, because this process may have to
 * start a node with it, and is rolled back if it does not fit.
 *
 * | state              | event         | next state                          |
 * |--------------------|---------------|-------------------------------------|
 * | joining, switching | `commit`      | committed                           |
 * | committed          | `beginSwitch` | switching                           |
 * | switching          | `rollBack`    | committed, with the previous config |
 */
import type { ProcessConfig } from './process-config.ts'

type State =
  | { name: 'joining' | 'committed'; config: ProcessConfig }
  | { name: 'switching'; config: ProcessConfig; previous: ProcessConfig; rollback: AbortController }

export class ConfigInUse {
  #state: Readonly<State>

  constructor(config: ProcessConfig, name: 'joining' | 'committed') {
    this.#state = { name, config }
  }

  get current(): ProcessConfig {
    return this.#state.config
  }

  /** Whether a call of `open` waits for a node that serves the current config. */
  get isOpening(): boolean {
    return this.#state.name !== 'committed'
  }

  commit(config: ProcessConfig): void {
    this.#state = { name: 'committed', config }
  }

  /** Returns a signal that aborts, with the cause, if this switch is rolled back. */
  beginSwitch(config: ProcessConfig): AbortSignal {
    const rollback = new AbortController()
    this.#state = { name: 'switching', config, previous: this.current, rollback }
    return rollback.signal
  }

  /** Returns false, and does nothing, unless a switch is in progress. */
  rollBack(cause: unknown): boolean {
    if (this.#state.name !== 'switching') return false
    this.#state.rollback.abort(cause)
    this.commit(this.#state.previous)
    return true
  }
}
