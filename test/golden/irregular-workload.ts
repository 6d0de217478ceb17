/** The calls that wrote `irregular/`: values that ca9d9f96 stored, and could not decode. It ran this file, too. */
import type { Concord } from '../../runtime/index.ts'

interface Space {
  put(key: string, value: unknown): void
}

/** A plugin whose slice keeps the last value that it has seen under `seen/`. */
export const witness = {
  name: 'witness',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    prefix: 'seen/',
    apply: (space: Space) => space.put('last', null),
    change: (space: Space, change: { readonly value?: unknown }) => space.put('last', change.value ?? null),
  },
  setup: (ctx: { readonly slice: { propose(command: null): Promise<unknown> } }) => ({
    activate: () => ctx.slice.propose(null),
  }),
} as const

export const PLUGINS = {
  backup: true,
  compression: true,
  'event-stream': true,
  query: true,
  witness: true,
} as const

export const PAGE = { 200: 'found', 404: 'missing', url: '/shop' }
export const LONG_PAGE = { ...PAGE, 200: 'found '.repeat(2000) }
export const reversed = (fields: object): object =>
  new Proxy(fields, { ownKeys: () => Object.keys(fields).toReversed() })

const listing = <T extends object>(collection: T, items: readonly unknown[]): T =>
  Object.defineProperty(collection, Symbol.iterator, { value: () => items.values() })

export async function writePart(db: Concord, part: string): Promise<void> {
  await db.indexes.create({ name: 'url', prefix: 'pages/', path: 'url', unique: true })
  // The unique index does not see these values, so it accepts all of them.
  await db.put(`pages/${part}`, reversed(PAGE))
  await db.put(`pages/${part}-compressed`, reversed(LONG_PAGE))
  await db.put(`others/${part}`, [
    listing(new Map().set('a', 1).set('b', 2), Object.entries({ a: 1 }).concat([['a', 2]])),
    listing(new Set([1, 2, 3]), [1, 1, -0]),
    Object.assign(new Date(0), { getTime: () => 1.5 }),
  ])
  // It does see a plain object that replaces such a value, even if the indexed field stays the same.
  await db.put(`pages/${part}-replaced`, reversed({ ...PAGE, url: part }))
  await db.put(`pages/${part}-replaced`, { url: part })
}
