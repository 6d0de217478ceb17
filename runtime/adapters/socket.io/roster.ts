/**
 * Which other servers are running. Each announces itself twice, and either is enough:
 * - by a key, which tells a server that has just started;
 * - by heartbeat messages, which pass in a full store, and are remembered when an outage or a restore has removed the keys.
 *
 * A server may not know all others if it starts in a full store, or finds a key `started/ID` without its `servers/ID`, or has had
 * a gap in which keys can have expired. It then makes a roll call, and its requests stay open until the others have had time to reply.
 */
import type { Store } from '../../../core/api/store.ts'
import { sleep } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { listEntries, listKeys } from '../listing.ts'
import type { Heartbeat } from './protocol.ts'

/** By the id of a server, the revision after which it answers requests. */
export type Servers = Map<string, number>

/** The time for replies to a roll call, unless a heartbeat lasts less. It includes their reconnecting after an outage. */
const ROLL_CALL_MS = 2000

const { clock } = systemPorts

export class Roster {
  readonly #id: string
  readonly #prefix: string
  readonly #ttlMs: number
  readonly #heard = new Map<string, Heartbeat & { heardMs: number }>()
  #listing: Promise<Servers> | undefined
  #caughtUpMs: number | undefined
  #isInDoubt = false
  #rollCallEndMs = 0

  /** @param ttlMs how long a heartbeat of this server lasts. */
  constructor(id: string, prefix: string, ttlMs: number) {
    this.#id = id
    this.#prefix = prefix
    this.#ttlMs = ttlMs
  }

  heard(server: string, heartbeat: Heartbeat): void {
    this.#heard.set(server, { ...heartbeat, heardMs: clock.monotonicMs() })
  }

  left(server: string): void {
    this.#heard.delete(server)
  }

  /** Makes the next `caughtUp` ask for a roll call, because servers may be missing. */
  requestRollCall(): void {
    this.#isInDoubt = true
  }

  /**
   * Forgets the servers that have been silent for too long. Silence counts only while this server has heard itself.
   * @param sentMs when it sent the message that it has just received back.
   * @returns whether to make a roll call.
   */
  caughtUp(sentMs: number): boolean {
    const nowMs = clock.monotonicMs()
    const gapMs = this.#isInDoubt ? Infinity : nowMs - (this.#caughtUpMs ?? nowMs)
    const hadGap = gapMs > this.#ttlMs / 2
    this.#caughtUpMs = nowMs
    this.#isInDoubt = false
    if (gapMs > this.#ttlMs) this.#rollCallEndMs = nowMs + Math.min(ROLL_CALL_MS, this.#ttlMs)
    for (const [server, last] of this.#heard) {
      if (hadGap) last.heardMs = nowMs
      else if (sentMs - last.heardMs > last.ttlMs) this.#heard.delete(server)
    }
    return hadGap
  }

  async rollCallEnded(): Promise<void> {
    const leftMs = this.#rollCallEndMs - clock.monotonicMs()
    if (leftMs > 0) await sleep(clock, leftMs, { keepAlive: true })
  }

  /** The servers whose heartbeats have arrived. */
  get byHeartbeat(): Servers {
    return new Map(Array.from(this.#heard, ([server, { since }]) => [server, since]))
  }

  /** The other servers that have a key. The requests of one tick share a listing. */
  byKey(store: Promise<Store>): Promise<Servers> {
    return (this.#listing ??= store.finally(() => (this.#listing = undefined)).then((db) => this.#list(db)))
  }

  /** The keys `started/ID` of servers that have stopped renewing without closing: they were killed, or the store was down. */
  async lapsedKeys(db: Store): Promise<string[]> {
    const prefix = `${this.#prefix}started/`
    const [started, running] = await Promise.all([listKeys(db, prefix), this.#list(db)])
    return started.filter((key) => !running.has(key.slice(prefix.length)))
  }

  async #list(db: Store): Promise<Servers> {
    const servers: Servers = new Map()
    const prefix = `${this.#prefix}servers/`
    // A server subscribes before it creates its key.
    for await (const { key, createRevision } of listEntries(db, { prefix, consistency: 'leader' }))
      servers.set(key.slice(prefix.length), createRevision)
    servers.delete(this.#id)
    return servers
  }
}
