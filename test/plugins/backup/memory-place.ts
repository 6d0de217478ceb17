/** A place for tests: it keeps backups in memory, and lets a test delay or fail their storage. */
import { readFile } from 'node:fs/promises'
import { extname } from 'node:path'
import type { BackupPlace } from '../../../plugins/backup/targets/place.ts'

export interface MemoryPlace extends BackupPlace {
  readonly files: Map<string, Buffer>
  /** Called before a file is stored; what it gives is waited for, and what it throws is thrown. */
  before: (name: string, signal: AbortSignal) => Promise<void> | void
}

/** The names of the backups and marks. In simulated time, the record of a founding may arrive at any moment. */
export const savedIn = ({ files }: MemoryPlace): string[] =>
  [...files.keys()].filter((name) => !name.startsWith('concord_founding_'))

export const kindsIn = (place: MemoryPlace): string[] => savedIn(place).map((name) => extname(name))

export function memoryPlace(): MemoryPlace {
  const files = new Map<string, Buffer>()
  const place: MemoryPlace = {
    name: 'memory',
    files,
    before: () => undefined,
    list: async () =>
      [...files].map(([name, bytes]) => ({ name, sizeBytes: bytes.length, modifiedMs: Date.UTC(2026) })),
    async *read(name, range) {
      yield files.get(name)!.subarray(range?.from, range?.to)
    },
    async write(name, file, signal) {
      await place.before(name, signal)
      files.set(name, await readFile(file))
    },
    async remove(name) {
      files.delete(name)
    },
  }
  return place
}
