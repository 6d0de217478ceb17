/**
 * Tells the schedules of one process of changes of their records, such as a request to run now. Schedules with the same
 * permissions share a stream.
 */
import { type LoopPorts, StreamLoop } from '../../../engine/helpers/stream-loop.ts'
import { callerKey, type Key, type MethodContext, type Revision, type Store } from '../../../engine/plugin.ts'

const KEYS_PER_STREAM = 256
/** While no stream can be opened, schedules read their records at most this far apart. */
const MAX_PAUSE_MS = 10_000

/** Without an argument: the stream has failed, so the record may have changed. */
type Listener = (change?: { readonly value?: unknown; readonly revision: Revision }) => void

class RecordStream {
  readonly caller: string
  readonly listeners = new Map<Key, Set<Listener>>()
  readonly #store: Store
  readonly #loop: StreamLoop

  constructor(store: Store, ports: LoopPorts) {
    this.caller = callerKey(store)
    this.#store = store
    // A failure that lasts also fails the reads of the schedules, which report it.
    this.#loop = new StreamLoop(ports, {
      pausesMs: [200, MAX_PAUSE_MS],
      keepAlive: false,
      read: this.#read.bind(this),
    })
  }

  add(key: Key, listener: Listener): void {
    if (this.listeners.get(key)?.add(listener) !== undefined) return
    this.listeners.set(key, new Set([listener]))
    this.#loop.restartSoon()
  }

  remove(key: Key, listener: Listener): void {
    const listeners = this.listeners.get(key)
    listeners?.delete(listener)
    if (listeners?.size === 0) this.listeners.delete(key)
    if (this.listeners.size === 0) this.#loop.stop()
  }

  async #read(signal: AbortSignal, isRetry: boolean): Promise<void> {
    if (isRetry) for (const listeners of this.listeners.values()) for (const tell of listeners) tell()
    // The snapshot covers the time without a stream.
    const stream = this.#store.watch({ keys: [...this.listeners.keys()], snapshot: true, signal })
    ;(stream as { unref?(): void }).unref?.()
    for await (const { changes } of stream) {
      this.#loop.resetPause()
      for (const change of changes) for (const tell of this.listeners.get(change.key) ?? []) tell(change)
    }
  }
}

/** By the signal of a store's handle, which all its views share. */
const streamsByHandle = new WeakMap<AbortSignal, Set<RecordStream>>()

/** Returns the function that ends the calls of `listener`. */
export function watchRecord(
  { store, clock, entropy, signal }: Pick<MethodContext, 'store' | 'clock' | 'entropy' | 'signal'>,
  key: Key,
  listener: Listener,
): () => void {
  const streams = streamsByHandle.getOrInsertComputed(signal, () => new Set())
  const caller = callerKey(store)
  const stream =
    [...streams].find(
      (candidate) => candidate.caller === caller && candidate.listeners.size < KEYS_PER_STREAM,
    ) ?? new RecordStream(store, { clock, entropy })
  streams.add(stream)
  stream.add(key, listener)
  return () => {
    stream.remove(key, listener)
    if (stream.listeners.size === 0) streams.delete(stream)
  }
}
