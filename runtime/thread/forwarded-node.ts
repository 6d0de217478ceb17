/** What the owner has of a node on another thread: its events and its end. Its state and its plugins are out of reach. */
import type { Closed } from '../../core/api/status.ts'
import type { Listeners } from '../../engine/helpers/listeners.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import { type ConcordEvents, checkListener, nodeListeners } from '../lifecycle/embedded-node.ts'
import { type OwnedNode, refusedLocal, refusedPlugin } from '../shared-node/handle.ts'

export class ForwardedNode {
  readonly #closed = Promise.withResolvers<Closed>()
  readonly #listeners: Listeners<ConcordEvents>
  #ready: object | undefined
  /** What the application gets. */
  readonly owned: OwnedNode = {
    local: refusedLocal('thread'),
    closed: this.#closed.promise,
    plugin() {
      throw refusedPlugin('thread')
    },
    on: (event, fn) => this.#on(event, fn),
  }

  constructor(log: Log) {
    this.#listeners = nodeListeners(log)
  }

  #on<E extends keyof ConcordEvents>(event: E, fn: (event: ConcordEvents[E]) => void): () => void {
    checkListener(event, fn)
    const missed = event === 'ready' ? this.#ready : undefined
    return this.#listeners.add(event, fn, missed as ConcordEvents[E] | undefined)
  }

  emit(event: keyof ConcordEvents, payload: object): void {
    if (event === 'ready') this.#ready = payload
    this.#listeners.emit(event, payload as never)
  }

  end(closed: Closed): void {
    this.emit('stopped', closed)
    this.#closed.resolve(closed)
  }
}
