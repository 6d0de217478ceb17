/**
 * Tells all Socket.IO servers when a message for their sockets could not be published. With connection state recovery,
 * a client that reconnects keeps its session and is told that it has missed nothing. After a lost event, or a lost
 * command such as `socketsLeave`, that would be false. So the sender publishes a "loss notice", which names the
 * namespace and rooms that the message was for. The servers then end the sessions of the sockets in those rooms.
 *
 * Whatever stopped the message often stops its notice too. So `Losses` keeps the rooms until the store has accepted a
 * notice for them. To bound its memory, it merges the losses of each namespace. For example, losses for the rooms `a`
 * and `b` become one notice for both, and losses for very many rooms become one for the whole namespace.
 *
 * A notice may therefore reach more sockets than the losses did, and it may also arrive twice. Both are safe: at worst,
 * a session ends that could have been kept.
 */
import { codesOf } from '../../../engine/helpers/temporary-errors.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { ALL_NAMESPACES, type LossEffect } from './protocol.ts'

/** Publishes a notice. Without rooms, it is for the whole namespace. */
type SendNotice = (namespace: string, rooms: string[]) => Promise<unknown>

interface Rooms {
  readonly names: Set<string>
  /**
   * The total length of the names that have been added, or Infinity after a loss for the whole namespace. Once it
   * exceeds `MAX_LENGTH`, `names` is kept empty, which stands for the whole namespace.
   */
  length: number
}

/** The limit on the total length of a namespace's room names. Beyond it, the notice is for the whole namespace. */
const MAX_LENGTH = 64 * 1024
/** The limit on the namespaces with a notice of their own. Beyond it, one notice is sent for all namespaces. */
const MAX_NAMESPACES = 100
const RETRY_MS = 1000
/**
 * If a notice fails with one of these errors, a timer sends it again. After any other error, the notice waits for the
 * next call of `announce`, which comes with the sender's next message. `STOPPED` is left out because a closed store
 * stays closed, so the timer would retry for ever.
 */
const OUTAGE = codesOf(
  ['noLeader', 'overloaded', 'connectionLost', 'timedOut', 'nodeUnavailable', 'storageUnavailable'],
  { except: ['STOPPED'] },
)
const OVERLOAD = codesOf(['overloaded'])

const { clock } = systemPorts

/**
 * Decides what the servers end for the sockets that have missed an event. `error` says why the event was lost.
 * - `connections`: the connections are closed, so the clients reconnect and learn that they have missed something.
 * - `sessions`: the sockets stay connected, but their sessions can no longer be recovered.
 *
 * Connections are closed only after an outage or an abort. If the store refused the event or was overloaded,
 * reconnecting could start an endless loop: the application's `connection` handlers could cause the same loss again,
 * which would close the connections again.
 */
export function effectOfLostEvent(error: Error): LossEffect {
  const isOutage = ConcordError.is(error) && OUTAGE.has(error.code) && !OVERLOAD.has(error.code)
  return isOutage || error instanceof AbortError ? 'connections' : 'sessions'
}

export class Losses {
  readonly #send: SendNotice
  /** The rooms for which a notice has yet to be sent, by namespace. */
  readonly #waiting = new Map<string, Rooms>()
  #sending: Promise<void> | undefined
  #retry: unknown

  constructor(send: SendNotice) {
    this.#send = send
  }

  get isWaiting(): boolean {
    return this.#waiting.size > 0
  }

  /** Records a lost message for these rooms, or for the whole namespace if `rooms` is empty. `announce` sends it. */
  add(namespace: string, rooms: readonly string[]): void {
    if (this.#waiting.size >= MAX_NAMESPACES && !this.#waiting.has(namespace)) {
      this.#waiting.clear()
      return this.add(ALL_NAMESPACES, [])
    }
    const merged = this.#waiting.getOrInsertComputed(namespace, () => ({ names: new Set(), length: 0 }))
    if (rooms.length === 0) merged.length = Infinity
    for (const room of rooms) {
      // Measure the room as JSON, because Socket.IO also accepts rooms that are not strings.
      if (!merged.names.has(room)) merged.length += JSON.stringify([room]).length
      merged.names.add(room)
    }
    if (merged.length > MAX_LENGTH) merged.names.clear()
  }

  /**
   * Sends the waiting notices, after those in progress. Resolves when the store has accepted them all, or after one has
   * failed. Returns undefined if no notice is waiting or in progress.
   */
  announce(): Promise<void> | undefined {
    if (this.isWaiting) this.#sending ??= this.#sendAll()
    return this.#sending
  }

  async #sendAll(): Promise<void> {
    clock.cancel(this.#retry)
    const errors: unknown[] = []
    while (this.isWaiting && errors.length === 0) {
      const notices = Array.from(this.#waiting, ([namespace, { names }]) =>
        this.#send(namespace, [...names]).catch((error: unknown) => {
          errors.push(error)
          // Put the rooms back for the next attempt. This callback runs after the `clear` below.
          this.add(namespace, [...names])
        }),
      )
      this.#waiting.clear()
      await Promise.all(notices)
    }
    this.#sending = undefined
    if (errors.some((error) => ConcordError.is(error) && OUTAGE.has(error.code)))
      this.#retry = clock.after(RETRY_MS, () => void this.announce(), { keepAlive: false })
  }
}
