/** Tells the author of a plugin, once for each operation, what its declaration lacks. */
import type { Log } from '../context-types.ts'
import type { Registered } from './operation-calls.ts'

export class OrderWarnings {
  /** The warnings, by operation. `pluginConformance` reports them. */
  readonly messages = new Map<string, string>()
  readonly #log: Pick<Log, 'warn'>

  constructor(log: Pick<Log, 'warn'>) {
    this.#log = log
  }

  delayedWrites(registration: Registered): void {
    this.#warn(
      registration,
      'has delayed other writes, because it does not declare what it touches. Add "touches: (input) => [{ key: … }, { key: …, isRead: true }]" ' +
        'with every key that it writes or reads, and "call.nextWriteIsLast()" before its last write. ' +
        `If it begins with its only write, add "order: 'pipelined'" instead of that call. Read and write only through call`,
    )
  }

  undeclaredKey(registration: Registered): void {
    this.#warn(
      registration,
      'has used a key that its "touches" does not list, or has written one that it lists with isRead, so calls may miss earlier writes. Add the key or its prefix',
    )
  }

  #warn({ plugin, name }: Registered, text: string): void {
    if (this.messages.has(name)) return
    const message = `${name} ${text}`
    this.messages.set(name, message)
    this.#log.warn({ plugin, operation: name }, message)
  }
}
