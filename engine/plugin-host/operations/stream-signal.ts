/**
 * Ends a stream when its caller's signal aborts.
 *
 * A reader may drop a stream without ending it, and the signal may live as long as the application. So the signal's
 * listener references the stream only weakly, and is removed when the stream has been garbage-collected.
 */
import { addAbortListener, removeAbortListener } from '../../../core/base/abort-listeners.ts'
import { AbortError } from '../../../core/errors.ts'

interface Endable {
  end(error: unknown): void
}

const droppedStreams = new FinalizationRegistry<() => void>((removeListener) => removeListener())

/** The stream must hold this object until it ends. */
export class SignalLink {
  /** Keeps the signal from being collected, because `listenWeakly` does not. */
  readonly signal: AbortSignal
  readonly #removeListener: () => void

  constructor(signal: AbortSignal, stream: Endable) {
    this.signal = signal
    this.#removeListener = listenWeakly(new WeakRef(signal), new WeakRef(stream))
    droppedStreams.register(stream, this.#removeListener, this)
  }

  remove(): void {
    this.#removeListener()
    droppedStreams.unregister(this)
  }
}

/**
 * Returns the function that removes the listener. `droppedStreams` holds that function, so it must not hold the signal
 * either: the signal's abort reason may reference the stream through its stack trace.
 */
function listenWeakly(signal: WeakRef<AbortSignal>, stream: WeakRef<Endable>): () => void {
  const abort = (): void => stream.deref()?.end(new AbortError(signal.deref()?.reason, 'not-applied'))
  addAbortListener(signal.deref(), abort)
  return () => removeAbortListener(signal.deref(), abort)
}
