/** What the owner has of a node on another thread: its events and its end. Its state and its plugins are out of reach. */
import type { Closed } from '../../core/api/types.ts'
import { inMicrotask } from '../../core/base/deferred.ts'
import type { Log } from '../../core/host/context-types.ts'
import { type ConcordEvents, checkListener } from '../open/embedded-node.ts'
import { type OwnedNode, refusedLocal, refusedPlugin } from '../shared/handle.ts'

type Listener = (payload: never) => void

export class ForwardedNode implements OwnedNode {
  readonly local = refusedLocal('thread')
  readonly #log: Log
  readonly #closed = Promise.withResolvers<Closed>()
  readonly #listeners = new Map<keyof ConcordEvents, Set<Listener>>()
  #ready: object | undefined

  constructor(log: Log) {
    this.#log = log
  }

  get closed(): Promise<Closed> {
    return this.#closed.promise
  }

  plugin(): never {
    throw refusedPlugin('thread')
  }

  on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const listeners = this.#listeners.get(event) ?? new Set()
    this.#listeners.set(event, listeners.add(fn))
    const ready = this.#ready
    if (event === 'ready' && ready !== undefined) inMicrotask(() => this.#call(event, fn, ready))
    return () => void listeners.delete(fn)
  }

  emit(event: keyof ConcordEvents, payload: object): void {
    if (event === 'ready') this.#ready = payload
    for (const fn of this.#listeners.get(event) ?? []) this.#call(event, fn, payload)
  }

  end(closed: Closed): void {
    this.emit('stopped', closed)
    this.#closed.resolve(closed)
  }

  #call(event: keyof ConcordEvents, fn: Listener, payload: object): void {
    try {
      fn(payload as never)
    } catch (error) {
      this.#log.error({ err: error, event }, 'a listener of db.on failed')
    }
  }
}
