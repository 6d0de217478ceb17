/** The settings of a transport over TCP, and the dependencies that its parts share. */
import type { Clock, Entropy, TransportHandlers } from '../../engine/ports.ts'
import type { FrameWriter } from './frames.ts'
import type { Security } from './security.ts'

export interface TcpOptions {
  /** Where to listen, `host:port`; port 0 takes a free one. */
  readonly listen: string
  readonly security: Security
  /**
   * Returns where to dial a peer that is known by this address: elsewhere, when there is a proxy in between.
   */
  readonly dial?: ((address: string) => string) | undefined
  /** The largest message or call, in bytes. Default 17 MiB: the largest entry (16 MiB), and room around it. */
  readonly maxPayloadBytes?: number | undefined
  /**
   * Most bytes that wait for one peer on each of its two connections; one frame is always accepted. Defaults
   * 1 MiB, 8 MiB.
   */
  readonly controlQueueBytes?: number | undefined
  readonly bulkQueueBytes?: number | undefined
  /** Interval of the checks that ping a silent connection, and the silence after which it counts as dead. Defaults 500, 2000. */
  readonly pingMs?: number | undefined
  readonly deadMs?: number | undefined
  /** How long a write to a slow peer may make no progress. Default 60,000. */
  readonly stallMs?: number | undefined
  /** From the first byte to the last of a handshake, TLS included. A node that dials many others waits longer. Default 5000. */
  readonly handshakeMs?: number | undefined
  /** Connections whose peer has not identified itself; beyond this, the oldest is closed. Default 64. */
  readonly maxUnauthenticated?: number | undefined
  /** Connections of known peers that this node did not dial. Default 256. */
  readonly maxConnections?: number | undefined
  /** Pause between two attempts to reach a peer, randomized between half and all of it. Defaults 50, 2000. */
  readonly minBackoffMs?: number | undefined
  readonly maxBackoffMs?: number | undefined
  /**
   * Time without a call after which a connection to an address without a known node is closed. Default
   * 10,000.
   */
  readonly idleMs?: number | undefined
}

type Settled = Required<Omit<TcpOptions, 'listen' | 'security' | 'dial'>>
/** The options with their defaults filled in. */
export type Settings = { readonly [Name in keyof Settled]: number }

const MIB = 1024 * 1024

const DEFAULTS: Settings = {
  maxPayloadBytes: 17 * MIB,
  controlQueueBytes: MIB,
  bulkQueueBytes: 8 * MIB,
  pingMs: 500,
  deadMs: 2000,
  stallMs: 60_000,
  handshakeMs: 5000,
  maxUnauthenticated: 64,
  maxConnections: 256,
  minBackoffMs: 50,
  maxBackoffMs: 2000,
  idleMs: 10_000,
}

export function settingsOf(options: TcpOptions): Settings {
  const overrides = Object.entries(options).filter(([name, value]) => name in DEFAULTS && value !== undefined)
  return { ...DEFAULTS, ...(Object.fromEntries(overrides) as Partial<Settings>) }
}

/** What every part of one transport shares. */
export interface TransportContext {
  readonly clock: Clock
  readonly entropy: Entropy
  readonly settings: Settings
  readonly frames: FrameWriter
  readonly handlers: TransportHandlers
  readonly dial: (address: string) => string
  /** How many other nodes this node dials now, whether by their ids or by their addresses. */
  readonly dialledNodes: () => number
}
