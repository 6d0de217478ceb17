/**
 * Uses the write operations that the clients do not use, on its own keys: watches must report their changes,
 * but the history checker ignores them.
 */
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import type { Stream } from '../../../../runtime/testing/prng.ts'
import { pause } from '../node-cluster.ts'
import { valueOf } from '../history.ts'

/** All of these keys have a short TTL. */
export const TTL_PREFIX = 'ttl'
export const LONGEST_TTL = 2

/** Whether a key belongs to this writer or to a lock, and so to no client. */
export const hasTtl = (key: string): boolean => key.startsWith(TTL_PREFIX) || key.startsWith('locks/')

const KEYS = Array.from({ length: 5 }, (_, at) => `${TTL_PREFIX}${at}`)
const PATIENCE = { timeoutMs: 1000 }

export class TtlWriter {
  readonly #remote: () => Promise<Remote>
  readonly #random: Stream
  #written = 0
  #isStopped = false

  constructor(remote: () => Promise<Remote>, random: Stream) {
    this.#remote = remote
    this.#random = random
  }

  async run(): Promise<void> {
    while (!this.#isStopped) {
      await this.#write().catch(() => undefined)
      await pause(this.#random.exponential(30))
    }
  }

  stop(): void {
    this.#isStopped = true
  }

  async #write(): Promise<void> {
    const random = this.#random
    const db = await this.#remote()
    const keys = KEYS.slice(random.below(3), 3 + random.below(3))
    const ttl = random.between(0.1, LONGEST_TTL)
    const value = valueOf(`shaker.${++this.#written}`)
    const dice = random.float()
    if (dice < 0.4) {
      const items = keys.map((key) => ({ key, value, ttl }))
      await db.putMany(items, PATIENCE)
    } else if (dice < 0.6) {
      const items = keys.map((key) => ({ key, ttl }))
      await db.touchMany(items, PATIENCE)
    } else if (dice < 0.7) await db.deleteMany(keys, PATIENCE)
    else if (dice < 0.8) await db.touch(keys[0]!, ttl, PATIENCE)
    else {
      const [one, other] = [KEYS[0]!, KEYS[4]!]
      const put = { op: 'put', key: one, value, ttl } as const
      await db.txn(
        {
          compare: [{ key: other, revision: 0 }],
          success: [put, { op: 'put', key: other, value, ttl }],
          failure: [{ op: 'delete', key: other }, put, { op: 'touch', key: one, ttl }],
        },
        PATIENCE,
      )
    }
  }
}
