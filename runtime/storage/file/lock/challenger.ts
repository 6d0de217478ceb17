/**
 * Finds out, through files alone, whether another process still uses a directory. That process is the holder, and the
 * holder file names it. A contender is a process that wants the directory. If a contender cannot prove that the holder
 * is gone, it challenges the holder:
 *
 * 1. The contender writes its own name into the challenge file.
 * 2. A living holder looks for that file every second, and answers by deleting it. The contender then gives up.
 * 3. After 5 s without an answer, the contender renames the challenge file to the holder file, and so becomes the
 *    holder. The deletion and the rename cannot both succeed, because each removes the challenge file.
 *
 * A contender also gives up if the directory's Raft log has changed during its challenge, because a holder that has
 * missed the challenge may still be writing. Reads bypass the caches of the mount (mount-cache.ts). The holder's
 * side is in file-claim.ts.
 */
import fs from 'node:fs'

import { retryWhileBusy } from '../../../../engine/helpers/busy-files.ts'
import { sleep } from '../../../../core/base/time.ts'
import { systemPorts } from '../../../system/system-ports.ts'
import { nodeDisk, statFile, unlessMissing } from '../disk.ts'
import { LEASE_MS, Lease } from './lease.ts'
import { type Holder, type OwnHolder, createHolderFile, judgeHolder, readHolder } from './lock-holder.ts'
import { refreshDirectory, refreshFile } from './mount-cache.ts'

/** A contender waits this long for an answer. It is the holder's lease, plus a margin for a slow mount. */
const CHALLENGE_MS = LEASE_MS + 2000
const POLL_MS = 50

/** The real clock, because other processes run in real time. */
const { clock } = systemPorts

/**
 * - `in-use`: another process has the directory.
 * - `free`: there is no holder file.
 * - `abandoned`: the directory counts as free, but the file of its last holder is still there.
 * - `won`: this process has won a challenge, and is the holder.
 */
type Verdict = { kind: 'in-use' | 'free' | 'abandoned' } | { kind: 'won'; lease: Lease }

/**
 * - `no-space`: the volume has no space for a challenge file.
 * - `disputed`: the holder file names this process, but another contender may believe that it has won.
 */
type ChallengeResult = Verdict | { kind: 'no-space' } | { kind: 'disputed' }

type Reaction = 'holder-left' | 'holder-gone' | 'new-holder' | 'answered' | 'silence'

export interface ClaimPaths {
  readonly holderPath: string
  readonly challengePath: string
  readonly logDir: string | undefined
}

/** Whom a file names. It may exist and name no process, for example because it is still being written. */
type Named = Holder | 'no-file' | 'no-name'

const namesProcess = (named: Named): named is Holder => typeof named === 'object'

const claimIdOf = (named: Named): string | undefined => (namesProcess(named) ? named.claim?.id : undefined)

/** Whether both name the same claim, or neither names one. */
export const isSameClaim = (a: Named, b: Named): boolean => claimIdOf(a) === claimIdOf(b)

async function readUncached(path: string): Promise<Named> {
  await refreshFile(path)
  const holder = await readHolder(path)
  if (holder === undefined) return 'no-file'
  return holder ?? 'no-name'
}

export const removeFile = (path: string): Promise<void> =>
  retryWhileBusy(() => fs.promises.rm(path, { force: true }))

export class Challenger {
  readonly #paths: ClaimPaths
  readonly #self: OwnHolder

  constructor(paths: ClaimPaths, self: OwnHolder) {
    this.#paths = paths
    this.#self = self
  }

  /** Decides whether this process may have the directory. Challenges the holder if its file does not show that. */
  async contend(): Promise<Verdict> {
    const { holderPath, challengePath } = this.#paths
    let holder = await readUncached(holderPath)
    if (this.#isGone(holder)) {
      // A contender on another machine or mount may be challenging the same dead holder. Delete its challenge, which
      // makes it give up. It may have won already, so read the holder file again.
      await refreshFile(challengePath)
      await removeFile(challengePath)
      holder = await readUncached(holderPath)
    }
    if (holder === 'no-file') return { kind: 'free' }
    if (namesProcess(holder) && judgeHolder(holder, this.#self) === 'running') return { kind: 'in-use' }
    if (this.#isGone(holder)) return { kind: 'abandoned' }

    let result = await this.#challenge(holder)
    // A node must be able to start on a full volume, so rely on the locks of this machine alone.
    if (result.kind === 'no-space') return { kind: 'abandoned' }
    // A further challenge outlasts the lease of the other contender. If there is no space for it, give up.
    while (result.kind === 'disputed') result = await this.#challenge(this.#self)
    return result.kind === 'no-space' ? { kind: 'in-use' } : result
  }

  async #challenge(holder: Named): Promise<ChallengeResult> {
    const { challengePath } = this.#paths
    const creation = await createHolderFile(challengePath, this.#self)
    if (creation === 'no-space') return { kind: 'no-space' }
    // If a challenge file already exists, another contender has written it, and may have been killed since. Watch that
    // challenge instead, because an answer to it shows just as well that the holder lives.
    const isOwnChallenge = creation === 'created'
    const author = isOwnChallenge ? this.#self : await readUncached(challengePath)
    const logStamp = await this.#readLogStamp()

    const reaction = await this.#awaitReaction(holder, author)
    if (reaction === 'answered') return { kind: 'in-use' }
    if (reaction === 'silence' && (await this.#readLogStamp()) === logStamp)
      return this.#takeOver({ isOwnChallenge })

    if (isOwnChallenge) await removeFile(challengePath)
    if (reaction === 'holder-left') return { kind: 'free' }
    if (reaction === 'holder-gone') return { kind: 'abandoned' }
    // There is a new holder, or the silent one is still writing its log.
    return { kind: 'in-use' }
  }

  /** Watches both files for up to `CHALLENGE_MS`. They have named `holder` and `author` when the challenge began. */
  async #awaitReaction(holder: Named, author: Named): Promise<Reaction> {
    const endMs = clock.monotonicMs() + CHALLENGE_MS
    for (;;) {
      await sleep(clock, POLL_MS, { keepAlive: true })
      const isLastLook = clock.monotonicMs() >= endMs
      const authorNow = await readUncached(this.#paths.challengePath)
      const holderNow = await readUncached(this.#paths.holderPath)
      // Another contender's challenge file may have been empty at first, because it was still being written.
      if (!namesProcess(author)) author = authorNow

      if (holderNow === 'no-file') return 'holder-left'
      if (this.#isGone(holderNow)) return 'holder-gone'
      if (!isSameClaim(holderNow, holder)) return 'new-holder'
      if (authorNow === 'no-file') return 'answered'
      // A new challenge can have taken its place only after an answer.
      if (namesProcess(authorNow) && !isSameClaim(authorNow, author)) return 'answered'
      if (isLastLook) return 'silence'
    }
  }

  /**
   * Renames the unanswered challenge file to the holder file. If the challenge is another contender's, first replaces
   * it with one that names this process.
   */
  async #takeOver({ isOwnChallenge }: { isOwnChallenge: boolean }): Promise<ChallengeResult> {
    const { holderPath, challengePath } = this.#paths
    const lease = new Lease()
    try {
      if (!isOwnChallenge) {
        await nodeDisk.unlink(challengePath)
        if ((await createHolderFile(challengePath, this.#self)) === 'exists') return { kind: 'in-use' }
      }
      await nodeDisk.rename(challengePath, holderPath)
    } catch (error) {
      unlessMissing(error)
      // The challenge file has disappeared. Normally the holder has answered, or another contender has won.
      //
      // But the holder file may now name this process, after this race with another contender, B:
      // 1. This process replaces B's challenge file with its own.
      // 2. B renames that file to the holder file, and reads it.
      // 3. If B finds this process's name, B gives up. If the file is still empty, B believes that it has won.
      const namesSelf = isSameClaim(await readUncached(holderPath), this.#self)
      return namesSelf ? { kind: 'disputed' } : { kind: 'in-use' }
    }
    const holder = await readUncached(holderPath)
    if (namesProcess(holder) && !isSameClaim(holder, this.#self)) return { kind: 'in-use' }
    return { kind: 'won', lease }
  }

  /**
   * Returns a text that changes when the log is written. It includes the files' modification times, because the files
   * of the log are allocated in advance, so that a write does not change their size.
   */
  async #readLogStamp(): Promise<string> {
    const paths = this.#paths.logDir === undefined ? [] : await refreshDirectory(this.#paths.logDir)
    const files = await Promise.all(paths.map((path) => statFile(path)))
    return files.map((file, i) => `${paths[i]} ${file?.bytes} ${file?.modifiedNs}`).join()
  }

  /** Whether the file names another process, which certainly does not use the directory. */
  #isGone(holder: Named): boolean {
    if (!namesProcess(holder) || isSameClaim(holder, this.#self)) return false
    return judgeHolder(holder, this.#self) === 'gone'
  }
}
