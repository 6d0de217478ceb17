/**
 * The signals of requests, which abort with a signal of the node. They are held weakly, because the work of a route may
 * outlast its response. `AbortSignal.any` is not used: Node.js keeps such a signal for as long as it has a listener, and with it all that
 * the listener references.
 */

/** Keeps each controller for as long as its signal is in use. */
const controllers = new WeakMap<AbortSignal, AbortController>()

export class RequestSignals {
  readonly #ofNode: AbortSignal
  readonly #all = new Set<WeakRef<AbortController>>()
  readonly #collected = new FinalizationRegistry<WeakRef<AbortController>>((ref) => this.#all.delete(ref))

  constructor(ofNode: AbortSignal) {
    this.#ofNode = ofNode
    ofNode.addEventListener('abort', () => {
      for (const ref of this.#all) ref.deref()?.abort(ofNode.reason)
    })
  }

  /** A controller that also aborts when the node's signal does. */
  create(): AbortController {
    const abort = new AbortController()
    if (this.#ofNode.aborted) abort.abort(this.#ofNode.reason)
    const ref = new WeakRef(abort)
    controllers.set(abort.signal, abort)
    this.#all.add(ref)
    this.#collected.register(abort, ref)
    return abort
  }
}
