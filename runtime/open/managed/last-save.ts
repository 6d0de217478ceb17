/** The last voter saves the state while it closes, and marks that as the end of its cluster. end-watch.ts reads the mark. */
import { within } from '../../../core/base/deadline.ts'
import { sleep } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import type { Log } from '../../../core/host/context-types.ts'
import type { ManagedLog } from '../../../core/node/replicated-log.ts'
import type { Clock, IdentityStore } from '../../../core/ports.ts'
import type { FirstState } from './first-state.ts'

const POLL_MS = 5
const NOT_SAVED =
  'the last voter has closed without a last backup: the writes since the newest backup are only on its disk'
const NOT_MARKED =
  'the last voter could not mark the end of its cluster: other instances that return with their disks wait for this one'

interface LastSaveParts {
  readonly clock: Clock
  /** Measures the time limit: the files of a plugin are real, even if the node's time is simulated. */
  readonly stepClock: Clock
  readonly logger: Log
  readonly identity: IdentityStore
  readonly log: () => ManagedLog
}

/** For a leader that has found no successor, once it accepts no more writes. Never rejects. */
export async function saveLast(parts: LastSaveParts, state: FirstState, timeoutMs: number): Promise<void> {
  const { clock, stepClock, logger, identity } = parts
  const { keeper } = state
  if (keeper === undefined) return
  const log = parts.log()
  log.managed?.endAdmissions()
  const giveUp = new AbortController()
  const { signal } = giveUp
  let failure = NOT_SAVED
  const isOnlyVoter = (): boolean =>
    log.status().members.every(({ role, name }) => (role === 'voter') === (name === identity.name))
  const save = async (): Promise<void> => {
    const { term, lastIndex } = log.status()
    // Other voters could elect a leader, and go on.
    const isEnd = isOnlyVoter()
    // Wait for the writes that other members have forwarded: they may still be acknowledged there.
    if (isEnd)
      while (log.machine.appliedIndex < lastIndex && !log.isStopped) await sleep(clock, POLL_MS, { signal })
    if (!state.isAwaited) await keeper.save(signal)
    signal.throwIfAborted()
    if (keeper.end === undefined || !isEnd || !isOnlyVoter() || log.isStopped) return
    failure = NOT_MARKED
    // Record it first, so that no mark exists of which the next start does not know.
    await identity.update({ endTerm: term })
    await keeper.end.mark({ clusterId: identity.clusterId, term, signal })
  }
  const late = (): Error =>
    new ConcordError(
      'TIMEOUT',
      `no result within ${Math.round(timeoutMs)} ms, the rest of shutdownMs + leaveMs + pluginTimeoutMs`,
    )
  try {
    await within(stepClock, { deadlineMs: stepClock.monotonicMs() + timeoutMs }, save(), late)
  } catch (err) {
    giveUp.abort(err)
    logger.error({ err }, failure)
  }
}
