/** The listeners of a mirror. Their errors are logged: they must neither end the mirror nor the process. */
import { invalidArgument, type Log } from '../../../core/plugin.ts'
import type { MirrorEvents } from './types.ts'

const EVENTS: readonly string[] = [
  'change',
  'invalid',
  'stale',
  'fresh',
  'error',
] satisfies (keyof MirrorEvents)[]

export class Listeners<T> {
  readonly #log: Log
  readonly #byEvent = new Map<string, Set<(event: never) => unknown>>()

  constructor(log: Log) {
    this.#log = log
  }

  /** @throws `INVALID_ARGUMENT` */
  add(event: string, fn: (event: never) => unknown): () => void {
    const at = { prefix: 'mirror.on' }
    if (!EVENTS.includes(event)) throw invalidArgument('event', event, `one of ${EVENTS.join(', ')}`, at)
    if (typeof fn !== 'function') throw invalidArgument('listener', fn, 'a function', at)
    const listeners = this.#byEvent.get(event) ?? new Set()
    this.#byEvent.set(event, listeners.add(fn))
    return () => void listeners.delete(fn)
  }

  /** Returns whether the event had a listener. */
  emit<E extends keyof MirrorEvents>(event: E, payload: MirrorEvents<T>[E]): boolean {
    const listeners = [...(this.#byEvent.get(event) ?? [])]
    for (const fn of listeners) void this.#call(event, fn, payload)
    return listeners.length > 0
  }

  clear(): void {
    this.#byEvent.clear()
  }

  async #call(event: string, fn: (event: never) => unknown, payload: unknown): Promise<void> {
    try {
      await fn(payload as never)
    } catch (error) {
      this.#log.error({ err: error, event }, 'a listener of a mirror failed')
    }
  }
}
