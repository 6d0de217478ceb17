/**
 * The last step of stopping a node: stops the log, and closes the connections and the storage. The storage locks the
 * data directory, so it is closed last, when nothing uses it any more. It is closed even if an earlier step has failed.
 */
import { ConcordError } from '../../core/errors.ts'
import type { StartableLog } from '../../engine/node/replicated-log.ts'
import type { Clock, Failure, Timer } from '../../engine/ports.ts'
import type { Sessions } from '../server/sessions.ts'
import type { Endpoint } from '../server/socket-server.ts'
import type { NodeCalls } from './node-calls.ts'
import type { Peers } from './node-peers.ts'
import type { NodeStorage } from './node-storage.ts'

/**
 * The time limit for each step. It is long, because a disk may be slow under load. But a disk that hangs
 * must not keep the node from closing.
 */
const STEP_TIMEOUT_MS = 30_000
const DISK_HANGS = `the disk has not responded for ${STEP_TIMEOUT_MS} ms; the directory stays locked until it does`

export interface Resources {
  readonly clock: Clock
  readonly replicatedLog: StartableLog
  readonly storage: NodeStorage
  /** The connections to other nodes; undefined for a single node, and on PostgreSQL. */
  readonly peers: Pick<Peers, 'close' | 'remember'> | undefined
  readonly calls: Pick<NodeCalls, 'operations' | 'unfinished' | 'closeReaders'>
  readonly clients: Readonly<Clients>
  readonly logError: (error: unknown) => void
}

/** The connections of clients, and their socket. A node that stops while it is being opened may get them late, or never. */
export interface Clients {
  sessions?: Sessions | undefined
  endpoint?: Endpoint | undefined
}

/**
 * Rejects if the storage fails to close, or if a step hangs. The errors of other steps are only logged.
 *
 * @param error why the node has failed. Undefined for a clean stop.
 * @param failure the form in which `error` is stored.
 */
export function releaseResources(resources: Resources, error?: Error, failure?: Failure): Promise<void> {
  const { clock, calls, clients, replicatedLog, peers, storage, logError } = resources
  const isClean = error === undefined
  return withStepTimeout(clock, async (stepDone) => {
    await replicatedLog.stop(error).catch(logError)
    calls.closeReaders()
    stepDone()
    await clients.sessions?.close().catch(logError)
    await clients.endpoint?.close().catch(logError)
    await peers?.close().catch(logError)
    stepDone()
    // Store what is known about the peers, unless the disk is full. The remaining space is then needed to record that
    // the node has stopped cleanly.
    if (isClean && !replicatedLog.isFull) await peers?.remember().catch(logError)
    await recordFailure(storage, failure).catch(logError)
    stepDone()
    await storage.close(isClean)
  })
}

/**
 * Stores the failure, so that `status()` can show it after the next start. After `DIVERGED`, which means that this
 * node's state differs from the other members' state, it also stores a `quarantine` that prevents a start from this
 * data. Nothing is written if the failure is that of the disk itself, such as a full disk.
 */
async function recordFailure({ identity }: NodeStorage, failure: Failure | undefined): Promise<void> {
  if (failure === undefined || failure.code.startsWith('STORAGE_')) return
  await identity.update(failure.code === 'DIVERGED' ? { failure, quarantine: failure.message } : { failure })
}

/**
 * Runs `work`, and rejects if one of its steps takes longer than `STEP_TIMEOUT_MS`. The work itself is not canceled.
 *
 * @param work calls `stepDone` after each of its steps, which restarts the timer.
 */
async function withStepTimeout(clock: Clock, work: (stepDone: () => void) => Promise<void>): Promise<void> {
  const timeout = Promise.withResolvers<never>()
  let timer: Timer
  const giveUp = (): void => timeout.reject(new ConcordError('STORAGE_FAILED', DISK_HANGS))
  const restartTimer = (): void => {
    clock.cancel(timer)
    timer = clock.after(STEP_TIMEOUT_MS, giveUp, { keepAlive: true })
  }
  restartTimer()
  await Promise.race([work(restartTimer), timeout.promise]).finally(() => clock.cancel(timer))
}
