/** One size of the suite `growth`, in its own process: `node --expose-gc keys-child.ts KEYS PLAN`, over IPC. */
import { type Case, expect, interleave, type Measured, type Plan } from '../measure.ts'
import { residentBytes } from '../memory.ts'
import { clearProgress, progress } from '../progress.ts'
import { putAll } from '../recovery/put-all.ts'
import { keyOf, valueOf } from '../recovery/records.ts'
import { openStore } from '../stores.ts'

export interface KeysReport {
  /** The put, and the get. */
  readonly measured: readonly Measured[]
  readonly loadedPerSecond: number
  readonly residentMiB: number
}

const CALLERS = 256
/** A prime: its multiples visit all keys, and neighbours in memory do not follow each other. */
const STRIDE = 7_368_787

const keys = Number(process.argv[2])
const plan = JSON.parse(process.argv[3]!) as Plan
const size = `${keys.toLocaleString('en-US')} keys`

// A fixed distance between snapshots, so that the figures do not depend on the machine's free memory.
const logBytes = Math.max(64 * 2 ** 20, keys * 50)
const store = await openStore('fsync', { timeoutMs: 120_000, snapshot: { logBytes } })
const { db } = store
const beganMs = performance.now()
const showing = setInterval(
  () => progress(`loading ${size}: ${Math.round((performance.now() - beganMs) / 1000)} s`),
  1000,
)
await putAll(db, keys)
clearInterval(showing)
clearProgress()
const loadedPerSecond = keys / ((performance.now() - beganMs) / 1000)
await db.cluster.snapshot()
const residentMiB = residentBytes() / 2 ** 20

let at = 0
const common = { callers: CALLERS, conditions: { durable: 'fsync', valueBytes: 100 } } as const
const put: Case = {
  ...common,
  id: `${size}: put 100 B, ${CALLERS} callers, fsync`,
  async caller(work) {
    while (work.next() >= 0) {
      const n = (at = (at + STRIDE) % keys)
      const done = await db.put(keyOf(n), valueOf(n))
      expect(done.revision > 0, 'put', done)
    }
  },
}
const get: Case = {
  ...common,
  id: `${size}: get 100 B, ${CALLERS} callers, fsync`,
  async caller(work) {
    while (work.next() >= 0) {
      const n = (at = (at + STRIDE) % keys)
      const found = await db.get(keyOf(n))
      expect(found === valueOf(n), 'get', found)
    }
  },
}
const report: KeysReport = { measured: await interleave([put, get], plan), loadedPerSecond, residentMiB }
const stored = (await db.status()).keys
expect(stored === keys, 'the number of keys', stored)
await store[Symbol.asyncDispose]()
process.send?.(report, () => process.disconnect?.())
