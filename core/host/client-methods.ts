/**
 * The `methods` of plugins: functions that run in the caller's process, on a node and in a client. Unlike operations they
 * may take callbacks and return live objects, and they reach the node only through the store that they were called on.
 */
import type { Store } from '../api/store.ts'
import { isThenable } from '../base/guards.ts'
import { withDeadline } from '../base/time.ts'
import { copyArgument } from '../codec/copy-argument.ts'
import { ConcordError } from '../errors.ts'
import { stoppedError } from '../node/state-errors.ts'
import type { Clock, Entropy } from '../ports.ts'
import { addPluginMethod } from '../store/store-methods.ts'
import type { Log } from './context-types.ts'
import type { ClientMethods, MethodContext } from './contract.ts'

/** Time limit of all `onClose` functions together: without a leader they must not hold up a shutdown. */
const CLOSE_MS = 2000

/** What calls in progress, and the handover of leadership, get at least after a job has used up `shutdownMs`. */
const MIN_LEFT_MS = 2000

/** The arguments of one call of `onClose`. Neither function rejects. */
interface Cleanup {
  readonly run: () => Promise<void>
  readonly finish: (() => Promise<void>) | undefined
}

/** The methods of one plugin. */
export interface MethodSource {
  readonly plugin: string
  readonly names: readonly string[]
  /** Called for each call of a method. Throws if the plugin cannot be used. */
  readonly load: (name: string) => ClientMethods | Promise<ClientMethods>
}

export interface MethodPorts {
  readonly clock: Clock
  readonly entropy: Entropy
  /** How long `close` waits for work of the application. */
  readonly shutdownMs: number
  /** Called once for each plugin whose methods are used. */
  readonly logOf: (plugin: string) => Log | Promise<Log>
}

/** Runs the methods of one node or client, for all stores that `with` derives from it. */
export class MethodRunner {
  readonly #ports: MethodPorts
  readonly #sources = new Map<string, MethodSource>()
  readonly #logs = new Map<string, Log | Promise<Log>>()
  readonly #closing = new AbortController()
  readonly #onClose = new Set<Cleanup>()
  readonly #onRestart = new Set<(cause: Error) => void>()
  #closed: Promise<void> | undefined
  /** How long `close` has waited for work of the application. */
  #waitedMs = 0

  /** @throws `PLUGIN_INVALID` - two plugins have a method of the same name. */
  constructor(sources: readonly MethodSource[], ports: MethodPorts) {
    this.#ports = ports
    for (const source of sources) {
      const { plugin } = source
      for (const name of source.names) {
        const other = this.#sources.get(name)?.plugin
        if (other !== undefined) {
          const text = `plugin "${plugin}": method ${name}: the plugin "${other}" has one of that name`
          throw new ConcordError('PLUGIN_INVALID', text, { details: { plugin, operation: name } })
        }
        this.#sources.set(name, source)
        addPluginMethod(name, { plugin, isStream: false })
      }
    }
  }

  /** The plugin of each method, by the method's name. */
  get owners(): Record<string, string> {
    return Object.fromEntries([...this.#sources].map(([name, { plugin }]) => [name, plugin]))
  }

  /** Undefined if no plugin has a method of that name. Never throws. */
  call(name: string, store: Store, given: readonly unknown[]): Promise<unknown> | undefined {
    const source = this.#sources.get(name)
    // Copied, because the method starts when its code has been loaded.
    return source && this.#run(source, name, store, given.map(copyArgument))
  }

  /** Aborts the signal of all methods, without running their `onClose` functions. */
  abort(cause?: unknown): void {
    this.#closing.abort(
      cause === undefined ? new ConcordError('STOPPED', 'the store has been closed') : stoppedError(cause),
    )
  }

  /** Tells the methods that their node has failed, and that another one follows. */
  restarting(cause: Error): void {
    for (const fn of Array.from(this.#onRestart)) if (this.#onRestart.has(fn)) fn(cause)
  }

  /** Aborts the signal, then runs the `onClose` functions. Undefined if there is nothing to wait for. Never rejects. */
  close(): Promise<void> | undefined {
    if (this.#closing.signal.aborted) return this.#closed
    // Copied first, because a listener of the signal may remove its function.
    const cleanups = [...this.#onClose]
    this.abort()
    if (cleanups.length > 0) this.#closed = this.#cleanUp(cleanups)
    return this.#closed
  }

  /** What `close` has left of `shutdownMs` for the calls in progress, in ms. */
  get shutdownLeftMs(): number {
    const { shutdownMs } = this.#ports
    return Math.max(shutdownMs - this.#waitedMs, Math.min(shutdownMs, MIN_LEFT_MS))
  }

  /** Each function runs as soon as its own work has ended, so one slow job delays the cleanup of no other. */
  async #cleanUp(cleanups: readonly Cleanup[]): Promise<void> {
    const { clock, shutdownMs } = this.#ports
    const startedMs = clock.monotonicMs()
    const works = cleanups.map(({ finish }) => finish?.())
    const finished = withDeadline(
      clock,
      shutdownMs,
      Promise.allSettled(works.filter((work) => work !== undefined)),
      () => undefined,
    )
    const runs = cleanups.map(({ run }, at) => {
      const work = works[at]
      return work === undefined ? run() : Promise.race([work, finished]).then(run)
    })
    await finished
    this.#waitedMs = Math.floor(clock.monotonicMs() - startedMs)
    await withDeadline(clock, CLOSE_MS, Promise.all(runs), () => undefined)
  }

  async #run(source: MethodSource, name: string, store: Store, given: readonly unknown[]): Promise<unknown> {
    const { clock, entropy, logOf } = this.#ports
    const { signal } = this.#closing
    const methods = await source.load(name)
    if (!this.#logs.has(source.plugin)) this.#logs.set(source.plugin, logOf(source.plugin))
    const logging = this.#logs.get(source.plugin)!
    const log = isThenable(logging) ? await logging : logging
    signal.throwIfAborted()
    const onClose: MethodContext['onClose'] = (fn, finish) => {
      const logged = (step: () => unknown) => async (): Promise<void> => {
        try {
          await step()
        } catch (error) {
          log.warn({ err: error }, `db.${name} could not clean up while the store closed`)
        }
      }
      const cleanup = { run: logged(fn), finish: finish && logged(finish) }
      this.#onClose.add(cleanup)
      return () => void this.#onClose.delete(cleanup)
    }
    const onRestart: MethodContext['onRestart'] = (fn) => {
      const logged = (cause: Error): void =>
        void (async () => fn(cause))().catch((err: unknown) =>
          log.warn({ err }, `db.${name} could not follow the restart of the node`),
        )
      this.#onRestart.add(logged)
      return () => void this.#onRestart.delete(logged)
    }
    // Awaited: to return a promise takes two more steps of the microtask queue.
    return await methods[name]!(
      { store, clock, entropy, log, signal, onClose, onRestart },
      ...(given as never[]),
    )
  }
}

/** The source of methods whose code is loaded. */
export const loadedMethods = (plugin: string, methods: ClientMethods = {}): MethodSource => ({
  plugin,
  names: Object.keys(methods),
  load: () => methods,
})
