/**
 * Holds the config with which this process asks for a node and would start one. A later call of `open` may bring a new
 * config. That one is "on trial": it is in use at once, because this process may have to start a node with it, but the
 * previous config returns if it does not fit.
 *
 * | state             | event        | next state                          |
 * |-------------------|--------------|-------------------------------------|
 * | joining, on-trial | `accept`     | accepted                            |
 * | accepted          | `beginTrial` | on-trial                            |
 * | on-trial          | `failTrial`  | accepted, with the previous config  |
 */
import type { ProcessConfig } from './process-config.ts'

type State =
  | { readonly name: 'joining' | 'accepted'; readonly config: ProcessConfig }
  | { readonly name: 'on-trial'; readonly config: ProcessConfig; readonly trial: Trial }

type Trial = { readonly previous: ProcessConfig; readonly failure: AbortController }

export class ConfigInUse {
  #state: State

  constructor(config: ProcessConfig, name: 'joining' | 'accepted') {
    this.#state = { name, config }
  }

  get current(): ProcessConfig {
    return this.#state.config
  }

  /** Whether a call of `open` waits for a node that serves the current config. */
  get isOpening(): boolean {
    return this.#state.name !== 'accepted'
  }

  accept(config: ProcessConfig): void {
    this.#state = { name: 'accepted', config }
  }

  /** Returns a signal that aborts, with the cause, if this trial fails. */
  beginTrial(config: ProcessConfig): AbortSignal {
    const trial = { previous: this.current, failure: new AbortController() }
    this.#state = { name: 'on-trial', config, trial }
    return trial.failure.signal
  }

  /** Returns false, and does nothing, if no config is on trial. */
  failTrial(cause: unknown): boolean {
    if (this.#state.name !== 'on-trial') return false
    this.#state.trial.failure.abort(cause)
    this.accept(this.#state.trial.previous)
    return true
  }
}
