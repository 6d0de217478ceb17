/** Decides by the tag history of the cache whether a value may be served. */
import type { Store } from '../../../core/api/store.ts'
import { escapedText } from '../../../core/base/cache-tags.ts'
import { ConcordError } from '../../../core/errors.ts'
import { BATCH, batchesOf } from '../../../core/base/removal-backlog.ts'

type History = NonNullable<Awaited<ReturnType<Store['caches']['tagHistory']>>>
type Invalidation = History['floor']

/** A stale value is served while Next.js renders a new one. */
export type Freshness = 'fresh' | 'stale' | 'expired'

/** When the load of a value began. An invalidation concerns it if it is later by the ticket or by the time. */
export interface Loaded {
  readonly ticket: string
  /** In ms since 1970. */
  readonly wallMs?: number
}

export const epochOf = (ticket: string): string => ticket.slice(0, ticket.indexOf('.'))

export async function freshnessOf(
  store: Store,
  name: string,
  tags: readonly string[],
  { ticket, wallMs = Infinity }: Loaded,
): Promise<Freshness> {
  const batches = batchesOf([...new Set(tags)], BATCH.tags)
  const revision = Number(ticket.slice(ticket.indexOf('.') + 1))
  const later: Invalidation[] = []
  for (const history of await Promise.all(batches.map((batch) => historyOf(store, name, batch)))) {
    if (history === null || epochOf(history.ticket) !== epochOf(ticket)) return 'expired'
    later.push(
      ...[history.floor, ...history.invalidations].filter(
        (one) => one.revision > revision || one.wallMs > wallMs,
      ),
    )
  }
  if (later.length === 0) return 'fresh'
  return later.every(({ isSoft }) => isSoft) ? 'stale' : 'expired'
}

export async function historyOf(
  { caches }: Store,
  name: string,
  tags: readonly string[],
): Promise<History | null> {
  const input = { name, tags: tags.map(escapedText), consistency: 'leader' } as const
  try {
    if (typeof caches.tagHistory === 'function') return await caches.tagHistory(input)
  } catch (error) {
    if (!ConcordError.is(error) || error.code !== 'UNSUPPORTED') throw error
  }
  // COMPAT(wire, 610fec7c): a node of that build has no history. A miss tells the revision of the last invalidation, but no time.
  const { ticket, changedAt = Infinity } = await caches.get({ ...input, key: '' })
  return { ticket, invalidations: [], floor: { revision: changedAt, wallMs: Infinity, isSoft: false } }
}
