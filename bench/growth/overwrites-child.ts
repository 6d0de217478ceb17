/**
 * One size of the suite `overwrites`, in its own process: `node overwrites-child.ts KEYS OVERWRITES`, over IPC. The node
 * has the default options for snapshots.
 */
import { randomBytes } from 'node:crypto'
import { expect } from '../measure.ts'
import type { Figures } from '../single/rounds.ts'
import { writtenBytes } from '../single/usage.ts'
import { openStore } from '../stores.ts'

const VALUE_BYTES = 1024
const BATCH_KEYS = 100
/** A prime, so that its multiples visit all keys. */
const STRIDE = 7919

const keys = Number(process.argv[2])
const overwrites = Number(process.argv[3])
const values = Array.from({ length: 101 }, () => randomBytes((VALUE_BYTES * 3) / 4).toString('base64'))
const itemOf = (write: number): { key: string; value: string } => ({
  key: `key/${(write * STRIDE) % keys}`,
  value: values[write % values.length]!,
})

const store = await openStore('fsync', { timeoutMs: 120_000 })
const { db } = store

async function writeItems(count: number): Promise<void> {
  for (let first = 0; first < count; first += BATCH_KEYS)
    await db.putMany(Array.from({ length: BATCH_KEYS }, (_, at) => itemOf(first + at)))
}

await writeItems(keys)
const cpuBefore = process.cpuUsage()
const bytesBefore = writtenBytes()
await writeItems(overwrites)
const { user, system } = process.cpuUsage(cpuBefore)
const figures: Figures = {
  'CPU time, µs': (user + system) / overwrites,
  'bytes written for a byte': (writtenBytes() - bytesBefore) / (overwrites * VALUE_BYTES),
}

const lastItem = itemOf(overwrites - 1)
const lastValue = await db.get(lastItem.key)
expect(lastValue === lastItem.value, 'the last value', lastValue)
const storedKeys = (await db.status()).keys
expect(storedKeys === keys, 'the number of keys', storedKeys)
await store[Symbol.asyncDispose]()
process.send?.(figures, () => process.disconnect?.())
