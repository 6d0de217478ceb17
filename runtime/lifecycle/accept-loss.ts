/**
 * Handles a node whose log may have lost acknowledged writes in a power failure with a relaxed fsync. The node does
 * not vote until a leader has replicated them again. If no leader can be elected for that reason, an operator has
 * to accept the loss: for one start, never in a config, which would accept it at every later start.
 */
import { ConcordError } from '../../core/errors.ts'
import { invalidArgument } from '../../core/base/arguments.ts'
import type { NodeStorage } from './node-storage.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import type { Term } from '../../core/raft/index.ts'
import { didYouMean } from '../../core/base/hints.ts'

/** The second argument of `open`. These options apply only to one start of the node, so a config cannot contain them. */
export interface StartAct {
  /**
   * Lets the node carry on even if acknowledged writes may be lost. Pass it for one start only, when a power failure or
   * a failing plugin keeps the node from recovering normally. Default false. It has an effect in only these two
   * situations:
   *
   * - The power failed while `storage.fsync` was not `always`, so the node may have lost acknowledged writes. Normally
   *   the node then does not vote in elections until it has caught up with a leader. With this option it votes anyway,
   *   and writes that no other member has are lost. The node records your decision on disk, so you need to pass the
   *   option only once.
   * - A plugin fails on an old write. At each start, the node applies the writes in its log again. If a plugin now
   *   fails on a write that succeeded before, the node normally refuses to start. With this option it starts anyway,
   *   and that write is lost.
   */
  readonly acceptLoss?: boolean | undefined
}

/** Logged when the doubt begins, and part of `status` while it lasts. */
export const IN_DOUBT =
  'the end of the log is in doubt: the machine lost power with storage.fsync other than "always", so acknowledged ' +
  'writes may be missing. This node votes again when it has caught up with a leader. If no leader can be elected, ' +
  'restart the nodes in doubt, the longest log first, once with --accept-loss after their usual command ' +
  '(in an application: open(config, { acceptLoss: true })), until a majority may vote'

/** @throws `INVALID_OPTION` */
export function checkAct(act: StartAct): void {
  for (const [name, value] of Object.entries(act)) {
    if (name !== 'acceptLoss') {
      const message = `open has no option ${JSON.stringify(name)} for one start.${didYouMean(name, ['acceptLoss'])}`
      throw new ConcordError('INVALID_OPTION', message)
    }
    if (value === undefined || typeof value === 'boolean') continue
    throw invalidArgument('acceptLoss', value, 'a boolean', { code: 'INVALID_OPTION', details: null })
  }
}

/**
 * Whether the end of the recovered log is in doubt. If the operator accepts the loss, that is recorded with the term of the
 * last entry and this run, so that the other members do not take the data for an older copy, but still recognize one that
 * is made later.
 */
export async function isInDoubt(
  storage: NodeStorage,
  { acceptLoss }: StartAct,
  log: Log,
  lossTerm: Term,
): Promise<boolean> {
  if (!storage.tailInDoubt) {
    if (acceptLoss === true) log.info('no loss to accept: the log is complete')
    return false
  }
  if (acceptLoss !== true) return true
  await storage.identity.update({ lossTerm, lossRun: storage.runId })
  await storage.settle()
  log.warn('accepted that acknowledged writes may be missing at the end of the log: this node votes again')
  return false
}
