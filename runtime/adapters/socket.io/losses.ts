/**
 * Announces the events and commands that a sender has given up, so that the sockets which lack them get new sessions.
 *
 * The cause of a loss often stops its notice, too. So the audiences are merged by namespace, and kept until a notice is committed.
 * Merging may widen an audience, and a notice may arrive twice. Either only costs a session that could have been kept.
 */
import { codesOf } from '../../../engine/helpers/temporary-errors.ts'
import { AbortError, ConcordError } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { ALL_NAMESPACES, type LossEffect } from './protocol.ts'

/** Publishes a notice. Without rooms, it is for the whole namespace. */
type SendNotice = (namespace: string, rooms: string[]) => Promise<unknown>

interface Rooms {
  readonly names: Set<string>
  /** Total length of the names. Infinite for the whole namespace. */
  length: number
}

/** Bound of the room names of a namespace, in characters. Beyond it, the notice is for the whole namespace. */
const MAX_LENGTH = 64 * 1024
/** Bound of the namespaces. Beyond it, one notice is for all of them. */
const MAX_NAMESPACES = 100
const RETRY_MS = 1000
/** Errors after which a timer sends the notice again. After others it waits for the next message: a closed store stays `STOPPED`. */
const OUTAGE = codesOf(
  ['noLeader', 'overloaded', 'connectionLost', 'timedOut', 'nodeUnavailable', 'storageUnavailable'],
  { except: ['STOPPED'] },
)
const OVERLOAD = codesOf(['overloaded'])

const { clock } = systemPorts

/**
 * What the loss of an event ends. Clients reconnect only after an outage. After a refusal or an overload, their handlers of
 * `connection` could cause the same loss again, and so make them reconnect for ever.
 */
export function effectOfLostEvent(error: Error): LossEffect {
  const isOutage = ConcordError.is(error) && OUTAGE.has(error.code) && !OVERLOAD.has(error.code)
  return isOutage || error instanceof AbortError ? 'connections' : 'sessions'
}

export class Losses {
  readonly #send: SendNotice
  /** The audiences that wait for a notice, by namespace. */
  readonly #waiting = new Map<string, Rooms>()
  #sending: Promise<void> | undefined
  #retry: unknown

  constructor(send: SendNotice) {
    this.#send = send
  }

  get isWaiting(): boolean {
    return this.#waiting.size > 0
  }

  add(namespace: string, rooms: readonly string[]): void {
    if (this.#waiting.size >= MAX_NAMESPACES && !this.#waiting.has(namespace)) {
      this.#waiting.clear()
      return this.add(ALL_NAMESPACES, [])
    }
    const merged = this.#waiting.get(namespace) ?? { names: new Set(), length: 0 }
    this.#waiting.set(namespace, merged)
    if (rooms.length === 0) merged.length = Infinity
    for (const room of rooms) {
      // Measured as JSON, because Socket.IO also accepts rooms that are no strings.
      if (!merged.names.has(room)) merged.length += JSON.stringify([room]).length
      merged.names.add(room)
    }
    if (merged.length > MAX_LENGTH) merged.names.clear()
  }

  /** Sends the waiting notices, after those in progress. Resolves when all are committed, or one has failed. */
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
