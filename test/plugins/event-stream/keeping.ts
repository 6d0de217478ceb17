/** Shared functions of the tests of the option `keep`. */
import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import type { Config, History, Store } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'

export const SHORT_LOG = { retainBytes: 262_144, retainMs: 0 }
export const GAP = 'a gap'

export const keeping = (keep: object = {}): NonNullable<Config['plugins']> => ({
  'event-stream': { ...SHORT_LOG, keep: { prefixes: ['flags/'], ...keep } },
})

/**
 * Writes another key until the change log has none of the earlier changes. On a real disk, no fixed number of writes is
 * enough, because the log drops only blocks that it has already saved in the background.
 */
export async function displace(db: Store, valueBytes = 40_000): Promise<void> {
  const { revision } = await db.put('other', 0)
  while ((await db.history({ key: 'absent' })).oldest < revision)
    await db.put('other', 'x'.repeat(valueBytes))
}

/** The values on all pages, with the type for a removal, `{ earliest }`, and `GAP`. */
export async function wholeHistory(db: Store, key: string, limit = 2): Promise<unknown[]> {
  const found: unknown[] = []
  let before: number | undefined
  do {
    const page: History = await db.history({ key, limit, before })
    found.push(...page.changes.map(({ type, value }) => value ?? type))
    if (page.earliest !== undefined) found.push({ earliest: page.earliest.value })
    if (page.beforeGap !== undefined) found.push(GAP)
    before = page.next ?? page.beforeGap
  } while (before !== undefined)
  return found
}

export async function untilKept(db: Store, key: string, expected: readonly unknown[]): Promise<void> {
  await until(`the versions of ${key} are kept`, async () =>
    isDeepStrictEqual(await wholeHistory(db, key), expected),
  ).catch(async (error: unknown) => {
    assert.deepEqual(await wholeHistory(db, key), expected)
    throw error
  })
}
