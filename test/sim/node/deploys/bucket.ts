/** The place for backups, which outlives all instances. Its calls take simulated time. */
import { sleep } from '../../../../core/base/time.ts'
import type { Clock } from '../../../../core/ports.ts'
import type { BackupPlace } from '../../../../plugins/backup/index.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { contentOf } from './memory-files.ts'
import type { Profile } from './plan.ts'

export class Bucket {
  readonly #files = new Map<string, { readonly bytes: Buffer; readonly modifiedMs: number }>()
  readonly #profile: Profile
  readonly #chance: Stream
  readonly #log: (line: string) => void

  constructor(profile: Profile, chance: Stream, log: (line: string) => void) {
    this.#profile = profile
    this.#chance = chance
    this.#log = log
  }

  /** @param clock of the process that calls, so that a call stops with it, before or after its effect. */
  placeFor(clock: Clock): BackupPlace {
    const files = this.#files
    const { bucketMs, uploadMs } = this.#profile
    const request = async <R>(effect: () => R): Promise<R> => {
      await sleep(clock, this.#chance.between(0, bucketMs))
      const result = effect()
      await sleep(clock, this.#chance.between(0, bucketMs))
      return result
    }
    return {
      name: 'bucket',
      list: () =>
        request(() =>
          Array.from(files, ([name, { bytes, modifiedMs }]) => ({
            name,
            sizeBytes: bytes.length,
            modifiedMs,
          })),
        ),
      async *read(name, range) {
        const file = await request(() => files.get(name))
        if (file === undefined) throw new Error(`there is no file ${name}`)
        yield file.bytes.subarray(range?.from, range?.to)
      },
      write: async (name, path, signal) => {
        const bytes = contentOf(path)
        await sleep(
          clock,
          name.endsWith('.backup') ? uploadMs : this.#chance.between(0, Math.min(uploadMs, 2000)),
        )
        await request(() => {
          signal.throwIfAborted()
          this.#log(`BUCKET gets ${name}`)
          files.set(name, { bytes, modifiedMs: clock.wallMs() })
        })
      },
      remove: (name) =>
        request(() => {
          if (files.delete(name)) this.#log(`BUCKET loses ${name}`)
        }),
    }
  }
}
