/** A link of `concord dev` that can also delay, throttle and count the bytes that pass, and lose large packets. */
import type { Socket } from 'node:net'
import type { Clock, Timer } from '../../engine/ports.ts'
import { type Direction, Link } from '../../runtime/dev/links.ts'
import { Lane, Pipe } from '../../runtime/dev/pipe.ts'
import type { SystemPorts } from '../../runtime/system/system-ports.ts'

/** A throttled lane passes this many pieces a second, and none larger than this. */
const PIECES_PER_SECOND = 20
const PIECE_BYTES = 16 * 1024

/** Like `openLink`. The link has no delay and no limit at first. */
export async function openSlowLink(to: string | undefined, system: SystemPorts): Promise<SlowLink> {
  const link = new SlowLink(system)
  await link.leadTo(to)
  return link
}

export class SlowLink extends Link {
  readonly #lanes: Readonly<Record<Direction, SlowLane>>

  constructor(system: SystemPorts) {
    const lanes = { forward: new SlowLane(system.clock), backward: new SlowLane(system.clock) }
    super(system, lanes)
    this.#lanes = lanes
  }

  /** Bytes that were passed on, since the link was made. */
  get passed(): Readonly<Record<Direction, number>> {
    return { forward: this.#lanes.forward.bytes, backward: this.#lanes.backward.bytes }
  }

  /** Delays each byte by `ms`, in each direction; 0: not at all. */
  delay(ms: number): void {
    this.#change((lane) => (lane.delayMs = ms))
  }

  /** Limits each direction, for all connections together; Infinity: no limit. */
  throttle(bytesPerSecond: number): void {
    this.#change((lane) => (lane.bytesPerSecond = bytesPerSecond))
  }

  /**
   * Loses every packet of more than `bytes` in one direction, as a wrong MTU does; Infinity: none. TCP would send such
   * a packet again and again, so nothing behind it on the same connection arrives either.
   */
  limitPackets(direction: Direction, bytes: number): void {
    this.#lanes[direction].maxPacketBytes = bytes
    this.wakeAll()
  }

  #change(change: (lane: SlowLane) => void): void {
    for (const lane of Object.values(this.#lanes)) {
      change(lane)
      lane.forget()
    }
    this.wakeAll()
  }
}

class SlowLane extends Lane {
  readonly clock: Clock
  delayMs = 0
  bytesPerSecond = Infinity
  maxPacketBytes = Infinity
  /** Bytes that were passed on. */
  bytes = 0
  #freeAtMs = 0

  constructor(clock: Clock) {
    super()
    this.clock = clock
  }

  override pipe(source: Socket, target: Socket): Pipe {
    return new SlowPipe(source, target, this)
  }

  /**
   * Reserves the next slot: returns when a piece of that size may be sent. Each connection waits with at most
   * one.
   */
  place(nowMs: number, bytes: number): number {
    const atMs = Math.max(nowMs, this.#freeAtMs)
    this.#freeAtMs = atMs + (bytes / this.bytesPerSecond) * 1000
    return atMs
  }

  /** Drops all reservations. */
  forget(): void {
    this.#freeAtMs = 0
  }

  get pieceBytes(): number {
    if (this.bytesPerSecond === Infinity) return Infinity
    return Math.max(1, Math.min(PIECE_BYTES, Math.floor(this.bytesPerSecond / PIECES_PER_SECOND)))
  }
}

class SlowPipe extends Pipe {
  readonly #lane: SlowLane
  /** When each of the waiting buffers came in. */
  readonly #arrivalsMs: number[] = []
  #timer: Timer
  /** When the next piece may be sent; undefined when it has no slot yet. */
  #placeMs: number | undefined

  constructor(source: Socket, target: Socket, lane: SlowLane) {
    super(source, target, lane)
    this.#lane = lane
    source.prependListener('data', () => this.#arrivalsMs.push(lane.clock.monotonicMs()))
  }

  override wake(): void {
    this.#lane.clock.cancel(this.#timer)
    this.#timer = undefined
    this.#placeMs = undefined
    super.wake()
  }

  override stop(): void {
    super.stop()
    this.#lane.clock.cancel(this.#timer)
  }

  /** Takes the next piece if it is due. Otherwise it sets a timer. */
  protected override take(held: Buffer[]): Buffer | undefined {
    const lane = this.#lane
    if (held.length === 0 || this.#timer !== undefined) return undefined
    if (held[0]!.length > lane.maxPacketBytes) return undefined
    const now = lane.clock.monotonicMs()
    if (lane.bytesPerSecond < Infinity && this.#placeMs === undefined) this.#fillPiece(held, now)
    const next = held[0]!
    const dueMs = this.#arrivalsMs[0]! + lane.delayMs
    const size = Math.min(next.length, lane.pieceBytes)
    if (dueMs <= now) this.#placeMs ??= lane.place(now, size)
    const waitMs = Math.max(dueMs, this.#placeMs ?? 0) - now
    if (waitMs > 0) {
      this.#timer = lane.clock.after(waitMs, () => {
        this.#timer = undefined
        super.wake()
      })
      return undefined
    }
    if (size === next.length) {
      held.shift()
      this.#arrivalsMs.shift()
    } else held[0] = next.subarray(size)
    this.#placeMs = undefined
    lane.bytes += size
    return next.subarray(0, size)
  }

  /**
   * Joins the first buffers that are due, until they fill a piece. Connections take turns, so if each heartbeat needed
   * a turn of its own, heartbeats would pile up beside a connection that sends full pieces.
   */
  #fillPiece(held: Buffer[], nowMs: number): void {
    const { pieceBytes, delayMs } = this.#lane
    while (held.length > 1 && held[0]!.length < pieceBytes && this.#arrivalsMs[1]! + delayMs <= nowMs) {
      held.splice(0, 2, Buffer.concat(held.slice(0, 2)))
      this.#arrivalsMs.shift()
    }
  }
}
