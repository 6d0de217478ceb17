/**
 * Gives a new cluster its first data: the newest backup that is intact, or nothing if there is no backup. The `Keeper`
 * (history/keeper.ts) chooses the backup. The cluster that made that backup is the "former cluster".
 *
 * If the former cluster was shut down normally, its instances may return with their disks. So the new cluster "claims"
 * the backup: it records at the backup destination that it replaces the former cluster, whose instances can then
 * discard their data.
 */
import { ConcordError, type Context, type FoundingCall } from '../../engine/plugin.ts'
import type { Backups } from './backups.ts'
import { problemOf } from './format/header.ts'
import { skipRevisions } from './history/fencing.ts'
import type { Keeper } from './history/keeper.ts'
import { MAX_LISTED } from './history/lineage.ts'
import type { Answer, Backup, Damaged } from './history/questions.ts'
import { type Origin, ageSecondsOf } from './origin.ts'

const CLAIM_AGAIN_MS = 15_000

export interface RestoreParts {
  readonly ctx: Context
  readonly backups: Backups
  readonly keeper: Keeper
}

/** One search for a backup that can be restored. */
interface Search extends RestoreParts {
  readonly call: FoundingCall
  /** The backups to pass over, by name. The keeper adds those whose header is damaged. */
  readonly damaged: Map<string, Damaged>
}

type RestoreAnswer = Extract<Answer, { action: 'restore' }>

/**
 * If a backup is damaged, or was deleted meanwhile, this goes on with the next best backup. It rejects after any other
 * failure, such as a network error or a missing encryption key, and Concord tries again later. Such a problem may pass
 * or be corrected, whereas restoring an older backup would lose writes.
 */
export async function restoreNewest(parts: RestoreParts, call: FoundingCall): Promise<'restored' | 'empty'> {
  const { ctx, backups, keeper } = parts
  const damaged = new Map<string, Damaged>()
  let answer = await keeper.firstState(damaged, call.signal)
  while (answer.action === 'restore') {
    const outcome = await tryRestore({ ...parts, call, damaged }, answer)
    if (outcome === 'restored') return outcome
    answer = await keeper.firstState(damaged, call.signal)
  }
  // Even without a backup, start above the revisions that former clusters are known to have used.
  if (answer.action === 'startEmpty') await skipRevisions(call, answer.highest)
  ctx.log.warn(
    { place: backups.place.name },
    `this new cluster starts empty: the backup destination has no backup of a cluster named "${ctx.state.clusterName}"`,
  )
  return 'empty'
}

async function tryRestore(search: Search, answer: RestoreAnswer): Promise<'restored' | 'damaged' | 'gone'> {
  const { ctx, backups, keeper, call, damaged } = search
  const { backup, formerClusters, ancestry, highest } = answer
  const { name, createdMs } = backup
  const origin: Origin = {
    name,
    createdMs,
    restoredMs: ctx.clock.wallMs(),
    damaged: [...damaged.keys()].slice(-MAX_LISTED),
    formerClusters: formerClusters.slice(0, MAX_LISTED),
    ancestry,
  }
  // Start above every revision that a former cluster may have used. `highest` is the highest revision that the
  // place shows, but a cluster may have written more after that and then been lost without another backup. So the
  // restore adds 1000 revisions for each ms since `highest.createdMs`, which is more than a cluster can write.
  const startAbove = { revision: highest.revision, skipsSinceMs: highest.createdMs }

  let claim = Promise.resolve()
  let isDownloaded = false
  // `restoreFirst` calls this once it has downloaded the file and found it intact. The claim is made only then, so
  // that no instance gives up its disk for a damaged backup.
  const restore: FoundingCall['restore'] = async (...restoreArguments) => {
    isDownloaded = true
    // A drill makes no claim, and accepts a backup that is no longer the newest. The original cluster may still run,
    // and may make backups faster than the drill downloads them, so that the drill would never finish.
    if (!backups.isDrill) {
      const newAnswer = await keeper.firstState(damaged, call.signal)
      const isStillNewest = newAnswer.action === 'restore' && newAnswer.backup.name === name
      if (!isStillNewest) throw new Error('a newer backup has appeared')
      claim = keeper.succeed(backup, call.signal)
      // A failed claim does not stop the restore. It is repeated afterwards.
      await claim.catch(() => undefined)
    }
    return call.restore(...restoreArguments)
  }
  try {
    await backups.restoreFirst(name, { ...call, restore }, origin, startAbove)
  } catch (error) {
    if (ConcordError.is(error) && error.code === 'CORRUPTED') {
      damaged.set(name, { name, createdMs, problem: problemOf(error) })
      return 'damaged'
    }
    if (!isDownloaded && (await isDeleted(backups, name))) return 'gone'
    throw new Error(`${name}: ${(error as Error).message}`, { cause: error })
  }
  await claim.catch((error: unknown) => repeatClaim(search, backup, error))
  logRestore(search, origin)
  return 'restored'
}

function logRestore({ ctx, backups, damaged }: Search, origin: Origin): void {
  for (const { name, problem } of damaged.values())
    ctx.log.error({ name, problem }, 'a backup is damaged: if it is the newer one, its writes are lost')
  const ageSeconds = Math.round(ageSecondsOf(origin))
  ctx.log.warn(
    { name: origin.name, place: backups.place.name, ageSeconds },
    `this new cluster has restored a backup that is ${ageSeconds} s old: any later writes are lost`,
  )
}

/** For example, a cluster that still runs may have deleted the file as too old. */
const isDeleted = async ({ place }: Backups, name: string): Promise<boolean> =>
  (await place.list()).every((file) => file.name !== name)

/** Repeats a failed claim in the background, until it succeeds or the node closes. */
function repeatClaim({ ctx, keeper }: RestoreParts, backup: Backup, firstError: unknown): void {
  const { log, clock, signal } = ctx
  log.warn(
    { err: firstError },
    'cannot record yet that the former cluster is replaced: until then its instances do not join with their disks',
  )
  const attempt = (): void =>
    void keeper.succeed(backup, signal).catch(() => {
      if (!signal.aborted) timer = clock.after(CLAIM_AGAIN_MS, attempt)
    })
  let timer = clock.after(CLAIM_AGAIN_MS, attempt)
  signal.addEventListener('abort', () => clock.cancel(timer))
}
