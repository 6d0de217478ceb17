/** Derives the parameters of Raft from the config of a node. */
import { DRIFT_MS, type ResolvedConfig } from '../config/index.ts'
import type { Entropy } from '../../core/ports.ts'
import type { RaftConfig } from '../../core/raft/index.ts'

/** Bytes that are applied before other work runs: a millisecond or two of small commands. */
const READY_BYTES = 64 * 1024
/** Bytes that one write to the log encodes and checksums before other work runs. */
const PERSIST_BYTES = 4 * 1024 * 1024

/** @param promisedMs the longest lease that this node may have granted before it restarted, in ms. */
export function raftConfig(
  { raft, limits, snapshot }: ResolvedConfig,
  id: string,
  promisedMs: number,
  entropy: Entropy,
): RaftConfig {
  return {
    id,
    electionTimeoutMs: raft.electionTimeoutMs,
    heartbeatMs: raft.heartbeatMs,
    leaseMs: raft.leaseMs,
    promisedMs,
    driftMs: DRIFT_MS,
    maxMessageBytes: limits.entryBytes,
    inflightBytes: 4 * limits.entryBytes,
    maxPersistBytes: PERSIST_BYTES,
    maxReadyBytes: READY_BYTES,
    retainBytes: snapshot.keepBytes,
    seed: Math.floor(entropy.random() * 2 ** 32),
  }
}
