/**
 * Gives a node on PostgreSQL a local socket (an "endpoint"), through which the command line and other processes on the
 * machine can reach it. A node normally records its socket in its data directory, but this node has no such directory.
 *
 * So the node creates a private directory below the system's temporary directory, and removes it when it closes. The
 * directory's name includes a hash that identifies the store, so a client with the same config can find it.
 *
 * The system may clean up the temporary directory while the node runs. The node therefore checks its files once a
 * minute, and creates them again if they are gone.
 */
import { rmSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import type { Clock, Timer } from '../../engine/ports.ts'
import { storeKeyOf } from '../config/storage.ts'
import type { PostgresConfig } from '../config/index.ts'
import {
  isOwnDirectory,
  makeSocketDirectory,
  removeDeadDirectories,
  removeSocketFiles,
} from '../protocol/socket-directories.ts'
import { type Endpoint, type EndpointOptions, NO_SOCKET, openEndpoint } from '../server/socket-server.ts'

/** How often the files are checked. Cleaners of the temporary directory delete files that are some days old. */
const CHECK_MS = 60_000

/** The socket directories of this process's open nodes. */
const directories = new Set<string>()

/** Removes the directories when the process exits, because a process may end without closing its nodes. */
function removeAll(): void {
  for (const dir of directories) {
    try {
      rmSync(dir, { recursive: true, force: true })
    } catch {} // the next node that starts removes it
  }
}

/**
 * Creates the directory, and listens on a socket for it. If either fails, for example because the temporary directory
 * is read-only, it logs a warning and returns undefined.
 */
export async function openTemporaryEndpoint(
  postgres: PostgresConfig,
  options: Omit<EndpointOptions, 'dir' | 'verify' | 'clock'>,
  clock: Clock,
): Promise<Endpoint | undefined> {
  const { log } = options
  await removeDeadDirectories().catch((error: unknown) =>
    log.debug({ err: error }, 'could not remove old sockets'),
  )
  const dir = await makeSocketDirectory(storeKeyOf(postgres)).catch((error: unknown) =>
    log.warn({ err: error }, NO_SOCKET),
  )
  if (typeof dir !== 'string') return undefined
  if (directories.size === 0) process.on('exit', removeAll)
  directories.add(dir)
  // Once the directory has been deleted, another user could create one with the same name. So check that it still
  // belongs to this user, and is private, before writing or deleting anything in it.
  const verify = async (): Promise<void> => {
    if (!(await isOwnDirectory(dir)))
      throw new Error(`${dir} is no longer the private directory of this node`)
  }
  const remove = async (): Promise<void> => {
    await verify()
      .then(() => removeSocketFiles(dir))
      .catch(() => undefined)
    directories.delete(dir)
    if (directories.size === 0) process.off('exit', removeAll)
  }
  const endpoint = await openEndpoint({ ...options, dir, verify, clock })
  if (endpoint === undefined) return remove().then(() => undefined)

  let timer: Timer | undefined
  let repairing: Promise<void> | undefined
  const repair = async (): Promise<void> => {
    if (!(await endpoint.isDamaged())) return
    await mkdir(dir, { mode: 0o700 }).catch(() => undefined)
    await verify()
    await endpoint.repair()
  }
  const check = (): void => {
    timer = clock.after(CHECK_MS, () => {
      check()
      repairing = repair().catch((error: unknown) => log.warn({ err: error }, NO_SOCKET))
    })
  }
  check()
  return {
    get path() {
      return endpoint.path
    },
    async close() {
      clock.cancel(timer)
      await repairing
      await endpoint.close()
      await remove()
    },
  }
}
