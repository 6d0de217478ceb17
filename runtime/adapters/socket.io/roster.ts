/**
 * Which other servers are running. Each announces itself twice, and either is enough:
 * - by a key, which tells a server that has just started;
 * - by heartbeat messages, which pass in a full store, and are remembered when an outage or a restore has removed the keys.
 *
 * After a gap in its own contact with the store, or a start in a full store, a server may not know all others. It then makes a
 * roll call, and its requests stay open until the others have had time to reply.
 */
import type { Store } from '../../../core/api/store.ts'
import { sleep } from '../../../core/base/time.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { listEntries } from '../listing.ts'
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
    this.#prefix = `${prefix}servers/`
    this.#ttlMs = ttlMs
  }

  heard(server: string, heartbeat: Heartbeat): void {
    this.#heard.set(server, { ...heartbeat, heardMs: clock.monotonicMs() })
  }

  left(server: string): void {
    this.#heard.delete(server)
  }

  /** Servers may be missing. The next `caughtUp` asks for a roll call. */
  doubt(): void {
    this.#isInDoubt = true
  }

  /**
   * Forgets the servers that have been silent for too long. Silence counts only while this server has heard itself.
   * @param sentMs when it sent the message that it has just received back.
   * @returns whether to make a roll call.
   */
  caughtUp(sentMs: number): boolean {
    const nowMs = clock.monotonicMs()
    const hadGap = this.#isInDoubt || nowMs - (this.#caughtUpMs ?? nowMs) > this.#ttlMs / 2
    this.#caughtUpMs = nowMs
    this.#isInDoubt = false
    if (hadGap) this.#rollCallEndMs = nowMs + Math.min(ROLL_CALL_MS, this.#ttlMs)
    for (const [server, last] of this.#heard) {
      if (hadGap) last.heardMs = nowMs
      else if (sentMs - last.heardMs > last.ttlMs) this.#heard.delete(server)
    }
    return hadGap
  }

  async rollCallEnded(): Promise<void> {
    const leftMs = this.#rollCallEndMs - clock.monotonicMs()
    if (leftMs > 0) await sleep(clock, leftMs)
  }

  /** The servers whose heartbeats have arrived. */
  get byHeartbeat(): Servers {
    return new Map(Array.from(this.#heard, ([server, { since }]) => [server, since]))
  }

  /** All other servers. Calls without an `await` between them get the same result. */
  list(store: Promise<Store>): Promise<Servers> {
    if (this.#listing === undefined) queueMicrotask(() => (this.#listing = undefined))
    return (this.#listing ??= this.#list(store))
  }

  async #list(store: Promise<Store>): Promise<Servers> {
    const servers: Servers = new Map()
    const options = { prefix: this.#prefix, consistency: 'leader' } as const
    // A server subscribes before it creates its key.
    for await (const { key, createRevision } of listEntries(await store, options))
      servers.set(key.slice(this.#prefix.length), createRevision)
    servers.delete(this.#id)
    return new Map([...servers, ...this.byHeartbeat])
  }
}
