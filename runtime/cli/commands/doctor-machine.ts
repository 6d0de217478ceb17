/** What `concord doctor` measures on the machine: free disk space, and how long an fsync takes. */
import { open, rm, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { systemPorts } from '../../open/system-ports.ts'

const FSYNCS = 20
const BYTES = 4096

/** Free space for the directory, or for its nearest ancestor that exists. */
export async function volumeOf(dir: string): Promise<{ readonly place: string; readonly freeBytes: number }> {
  let place = dir
  while (!(await isDirectory(place)) && dirname(place) !== place) place = dirname(place)
  const { bavail, bsize } = await statfs(place)
  return { place, freeBytes: bavail * bsize }
}

const isDirectory = (path: string): Promise<boolean> =>
  stat(path).then(
    (found) => found.isDirectory(),
    () => false,
  )

/**
 * Durations of successive writes with fdatasync in the data directory, each as small as the log's smallest; in ms,
 * ascending.
 */
export async function fsyncTimes(dir: string): Promise<number[]> {
  const path = join(dir, `.doctor-${process.pid}.tmp`)
  const { clock } = systemPorts
  const times: number[] = []
  const file = await open(path, 'wx', 0o600)
  try {
    for (let at = 0; at < FSYNCS; at++) {
      const fromMs = clock.monotonicMs()
      await file.write(Buffer.alloc(BYTES, at), 0, BYTES, at * BYTES)
      await file.datasync()
      times.push(clock.monotonicMs() - fromMs)
    }
  } finally {
    await file.close()
    await rm(path, { force: true })
  }
  return times.sort((a, b) => a - b)
}
