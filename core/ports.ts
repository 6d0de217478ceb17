/**
 * What Concord needs from its environment: a clock, randomness, a log, a snapshot store, a transport to its peers.
 * Types only.
 *
 * Code in core/ accesses time, randomness, disk and network only through these interfaces. This makes the simulator,
 * the test kit for users and `concord dev` possible, which replace them.
 */
export type * from './ports/system.ts'
export type * from './ports/identity.ts'
export type * from './ports/log-store.ts'
export type * from './ports/commit-store.ts'
export type * from './ports/snapshot-store.ts'
export type * from './ports/change-store.ts'
export type * from './ports/handshake.ts'
export type * from './ports/transport.ts'
export type * from './ports/discovery.ts'
