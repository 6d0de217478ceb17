/**
 * Gets what a plugin's method needs before it can start: its code and its logger. Either may have to be loaded first.
 * A promise cannot be read synchronously even after it has resolved, so this remembers the results. Only the first
 * calls of a plugin's methods then have to wait.
 */
import { isThenable } from '../../core/base/guards.ts'
import type { Log } from './context-types.ts'
import type { ClientMethods } from './contract.ts'

export type Loaded = { readonly methods: ClientMethods; readonly log: Log }

export class MethodLoader {
  readonly #logOf: (plugin: string) => Log | Promise<Log>
  /** Each plugin's logger, once it has loaded. A promise is not kept, because it may reject for a passing reason. */
  readonly #logs = new Map<string, Log>()
  readonly #resolvedCode = new WeakMap<Promise<ClientMethods>, ClientMethods>()

  constructor(logOf: (plugin: string) => Log | Promise<Log>) {
    this.#logOf = logOf
  }

  /** Returns a promise only if the code or the logger is not known to be ready. */
  load(plugin: string, code: ClientMethods | Promise<ClientMethods>): Loaded | Promise<Loaded> {
    const methods = code instanceof Promise ? (this.#resolvedCode.get(code) ?? code) : code
    const log = this.#logs.get(plugin) ?? this.#logOf(plugin)
    if (!isThenable(log)) this.#logs.set(plugin, log)
    if (!(methods instanceof Promise) && !isThenable(log)) return { methods, log }

    return Promise.all([methods, log]).then(([loadedMethods, loadedLog]) => {
      if (code instanceof Promise) this.#resolvedCode.set(code, loadedMethods)
      this.#logs.set(plugin, loadedLog)
      return { methods: loadedMethods, log: loadedLog }
    })
  }
}
