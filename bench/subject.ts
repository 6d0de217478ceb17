/** The records that the cases use, and a store that contains them. */
import type { Concord, Config, Store } from '../runtime/index.ts'
import { type Durable, openStore } from './stores.ts'
import { pick, randomKeys, randomObjects, randomStrings } from './values.ts'

/** `keys[i]` is stored with the value `pick(values, i)`. */
export interface Records {
  readonly keys: readonly string[]
  readonly values: readonly {}[]
  readonly valueBytes: number
  /** How ids name them: by a size, or `objects`. */
  readonly kind: string
}

export interface Subject extends Records {
  readonly db: Concord
  readonly durable: Durable
}

/** As many records as have about 40 MB together, and at most 131,072. */
const RECORDS_BYTES = 40e6
const MAX_KEYS = 131_072
/** Enough to check that a suite works. */
export const QUICK_KEYS = 1024

/** The number of keys is rounded down to a power of 2. */
export function strings(valueBytes: number, maxKeys = MAX_KEYS): Records {
  const bits = Math.floor(Math.log2(Math.min(maxKeys, RECORDS_BYTES / valueBytes)))
  const kind = valueBytes < 1024 ? `${valueBytes} B` : `${valueBytes / 1024} KiB`
  return { keys: randomKeys(1 << bits), values: randomStrings(valueBytes), valueBytes, kind }
}

/** `keys` is a power of 2. */
export function objects(keys = MAX_KEYS): Records {
  return { keys: randomKeys(keys), values: randomObjects(), valueBytes: 120, kind: 'objects' }
}

const BATCH = 500

/** Opens a node that already contains the records; closed with the stack. */
export async function openSubject(
  stack: AsyncDisposableStack,
  durable: Durable,
  records: Records,
  config?: Config,
): Promise<Subject> {
  const { db } = stack.use(await openStore(durable, config))
  await fill(db, records)
  return { ...records, db, durable }
}

export async function fill(db: Store, { keys, values }: Records): Promise<void> {
  for (let from = 0; from < keys.length; from += BATCH) {
    const some = keys.slice(from, from + BATCH)
    await db.putMany(some.map((key, i) => ({ key, value: pick(values, from + i) })))
  }
}
