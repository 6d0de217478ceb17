/** Writes that a program does not await, before and during a disturbance. Those that succeed must apply in the order of their calls. */
import assert from 'node:assert/strict'
import { setImmediate, setTimeout } from 'node:timers/promises'
import type { ConcordError, Store } from '../../../runtime/index.ts'
import type { RandomInteger } from '../../support/seeds.ts'

/** The model does not follow it. */
const KEY = 'unawaited'
/** The first writes are made in consecutive turns, so that some meet each stage of a node's closing. */
const DENSE_WRITES = 100
const MAX_WRITES = 200

interface Written {
  readonly value: number
  readonly hasRequestId: boolean
  readonly revision?: number
  readonly error?: ConcordError
}

export class UnawaitedWrites {
  readonly #writes: Promise<Written>[] = []
  readonly #key: string
  readonly #writing: Promise<void>
  #isOver = false

  /** Begins to write ascending numbers, a few in each turn. @param name unique in the program. */
  constructor(db: Store, name: string, below: RandomInteger) {
    this.#key = `${KEY}/${name}`
    this.#writing = this.#write(db, below)
  }

  async #write(db: Store, below: RandomInteger): Promise<void> {
    while (!this.#isOver && this.#writes.length < MAX_WRITES) {
      for (let left = 1 + below(3); left > 0; left--) {
        const write = { value: this.#writes.length, hasRequestId: below(2) === 0 }
        const options = write.hasRequestId ? { requestId: `${this.#key}/${write.value}` } : {}
        this.#writes.push(
          db.put(this.#key, write.value, options).then(
            ({ revision }) => ({ ...write, revision }),
            (error: ConcordError) => ({ ...write, error }),
          ),
        )
      }
      await (this.#writes.length < DENSE_WRITES ? setImmediate() : setTimeout(5))
    }
  }

  /**
   * Stops writing, and checks the results and the stored value.
   *
   * @param isExpected whether a write may reject with this error.
   */
  async check(db: Store, isExpected: (error: ConcordError, hasRequestId: boolean) => boolean): Promise<void> {
    this.#isOver = true
    await this.#writing
    const writes = await Promise.all(this.#writes)
    let last: Written | undefined
    for (const write of writes) {
      const { value, revision, error, hasRequestId } = write
      if (error !== undefined) {
        assert.ok(isExpected(error, hasRequestId), `unawaited write ${value} rejected: ${String(error)}`)
        continue
      }
      const text = `unawaited write ${value} has revision ${revision}, and the earlier write ${last?.value} has ${last?.revision}`
      assert.ok(revision! > (last?.revision ?? 0), text)
      last = write
    }
    const inDoubt = writes.filter(({ error }) => error?.outcome === 'unknown')
    const possible = [last, ...inDoubt].map((write) => write?.value)
    const found = await db.get<number>(this.#key, { consistency: 'strong' })
    assert.ok(
      possible.includes(found),
      `the unawaited writes have left ${found}, expected one of ${possible.join(', ')}`,
    )
  }
}
