/** The place for backups, which outlives all instances. Its calls take simulated time. */
import { createHash } from 'node:crypto'
import { sleep } from '../../../../core/base/time.ts'
import type { Clock } from '../../../../engine/ports.ts'
import type { BackupPlace } from '../../../../plugins/backup/index.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { contentOf } from './memory-files.ts'
import type { Profile } from './plan.ts'

/** The backup as e3792eb9 would have written it. */
function withEarlierHeader(bytes: Buffer): Buffer {
  const [bodyAt, trailerAt] = [bytes.indexOf('\n') + 1, bytes.lastIndexOf('{')]
  const line = (json: Buffer, change: object): Buffer =>
    Buffer.from(`${JSON.stringify({ ...JSON.parse(json.toString()), ...change })}\n`)
  const header = line(bytes.subarray(0, bodyAt), { ancestry: undefined, isUnchanged: undefined })
  const hashed = Buffer.concat([header, bytes.subarray(bodyAt, trailerAt)])
  const sha256 = createHash('sha256').update(hashed).digest('hex')
  return Buffer.concat([hashed, line(bytes.subarray(trailerAt), { sha256 })])
}

export class Bucket {
  /** All requests fail. */
  isDown = false
  /** New backups are stored without what e3792eb9 does not record. */
  hasEarlierHeaders = false
  readonly #files = new Map<string, { readonly bytes: Buffer; readonly modifiedMs: number }>()
  readonly #profile: Profile
  readonly #chance: Stream
  readonly #log: (line: string) => void

  constructor(profile: Profile, chance: Stream, log: (line: string) => void) {
    this.#profile = profile
    this.#chance = chance
    this.#log = log
  }

  /** As a lifecycle rule does: deletes the marks, and perhaps all backups but the newest. */
  expire(withBackups: boolean): void {
    const backups = [...this.#files.keys()].filter((name) => name.endsWith('.backup'))
    const old = withBackups ? backups.slice(0, -1) : []
    for (const name of this.#files.keys())
      if (name.startsWith('concord_end_') || old.includes(name)) this.#files.delete(name)
    this.#log(`BUCKET keeps only ${[...this.#files.keys()].join(', ')}`)
  }

  /** @param clock of the process that calls, so that a call stops with it, before or after its effect. */
  placeFor(clock: Clock): BackupPlace {
    const files = this.#files
    const { bucketMs, uploadMs } = this.#profile
    const request = async <R>(effect: () => R): Promise<R> => {
      await sleep(clock, this.#chance.between(0, bucketMs))
      if (this.isDown) throw new Error('503 Service Unavailable')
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
        const isEarlier = this.hasEarlierHeaders && name.endsWith('.backup')
        const bytes = isEarlier ? withEarlierHeader(contentOf(path)) : contentOf(path)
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
