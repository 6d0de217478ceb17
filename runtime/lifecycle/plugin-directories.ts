/** Implements `ctx.lockDirectory`: the directories that a plugin of this node writes alone. */
import fs from 'node:fs'
import { sep } from 'node:path'
import { makeDurableDirectory } from '../../engine/helpers/durable-files.ts'
import { ConcordError } from '../../core/errors.ts'
import type { LockedDirectory } from '../../engine/plugin-host/context-types.ts'
import { problemOfBuildOutput } from '../config/validate/build-output.ts'
import type { SystemLock } from '../storage/file/lock/lock.ts'
import type { NodeStorage } from './node-storage.ts'

export interface DirectoryOwner {
  readonly storage: NodeStorage
  readonly isRunning: boolean
  /** A simulated process that is killed cannot release a real lock. */
  readonly isSimulated: boolean
}

/** See `Context.lockDirectory`. */
export async function lockPluginDirectory(dir: string, owner: DirectoryOwner): Promise<LockedDirectory> {
  const { storage, isRunning } = owner
  const problem = isRunning || owner.isSimulated ? undefined : problemOfBuildOutput(dir)
  if (problem !== undefined) throw new ConcordError('CONFIG_INVALID', `the directory ${problem}`)
  // The directory may lie in a data directory that has been deleted or replaced.
  await storage.verify?.()
  await makeDurableDirectory(dir, fs)
  const path = await fs.promises.realpath(dir)
  if (owner.isSimulated) {
    const { dev, ino } = await fs.promises.stat(path, { bigint: true })
    return { path, id: `${dev}:${ino}`, isHeld: async () => true, release: async () => {} }
  }
  const { PLUGIN_LOCK, lockDirectory } = await import('./node-files.ts')
  // The kernel's lock is taken by synchronous calls, which must not be the first to meet a disk that hangs.
  await fs.promises.access(path, fs.constants.W_OK)
  const isInData = storage.dir !== undefined && `${path}${sep}`.startsWith(`${storage.dir}${sep}`)
  return lockedDirectory(
    path,
    await lockDirectory(path, PLUGIN_LOCK, { mayBlock: !isRunning, isCovered: isInData }),
  )
}

function lockedDirectory(path: string, lock: SystemLock): LockedDirectory {
  let isHeld = true
  let wasDamaged = false
  let checking: Promise<boolean> | undefined
  const check = async (): Promise<boolean> => {
    if (!isHeld || !(await lock.isInPlace())) return (isHeld = false)
    const isDamaged = await lock.isDamaged()
    // Not at first sight: new files would make an `rm -r` fail that is still in progress.
    const isDue = isDamaged && wasDamaged
    wasDamaged = isDamaged && !isDue
    try {
      if (isDue) await lock.repair()
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      isHeld = false
    }
    return isHeld
  }
  return {
    path,
    id: lock.id,
    isHeld: () => (checking ??= check().finally(() => (checking = undefined))),
    async release() {
      isHeld = false
      await checking?.catch(() => undefined)
      await lock.release()
    },
  }
}
