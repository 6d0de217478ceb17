/**
 * Collects the "ports": the interfaces through which Concord uses its environment. They include a clock, randomness,
 * the storage for the log and for snapshots, and the transport to other nodes. They have nothing to do with TCP ports.
 * This file exports only types, and the real implementations are in runtime/.
 *
 * Apart from a few files in helpers/, code in engine/ reaches time, randomness, the disk and the network only through
 * these interfaces. So the simulator, the test kit for users and `concord dev` can run the same code with other
 * implementations, such as a network in memory.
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
