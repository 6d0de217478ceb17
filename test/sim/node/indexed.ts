/**
 * Keys with indexed members. Clients create and drop indexes, write values that a unique index may refuse,
 * and look up keys, which must return the same as a scan of the same moment.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import type { NewIndex, Query } from '../../../plugins/query/index.ts'
import { Violation } from '../raft/invariants.ts'
import { type Call, isPastItsLife, deadline, readOf, saw, wrote } from './call.ts'
import { type Held, textOf, type Wanted } from './history.ts'
import type { Action } from './other-writes.ts'
import type { SimulatedCluster } from './cluster.ts'

interface Indexed {
  /** Makes each value unique. */
  readonly id: number
  readonly badge: string
  readonly mail: string | null
  readonly group: number
  readonly tags: readonly string[]
}

const PREFIX = 'x'
const KEYS = Array.from({ length: 8 }, (_, at) => `${PREFIX}${at}`)
const GROUPS = 3

/** Never dropped once it exists. */
const BADGE: NewIndex = { name: 'badge', prefix: PREFIX, path: 'badge', unique: true }
const OTHERS: readonly NewIndex[] = [
  { name: 'mail', prefix: PREFIX, path: 'mail', unique: true },
  { name: 'group', prefix: PREFIX, path: 'group' },
  { name: 'tags', prefix: PREFIX, path: 'tags', multi: true },
  { name: 'both', prefix: PREFIX, paths: ['group', 'mail'] },
]
const UNIQUE = ['badge', 'mail'] as const

const indexedOf = (held: Held): Indexed | undefined =>
  held === undefined ? undefined : (JSON.parse(held) as Indexed)

/** Most values have a badge and a mail that no other key has. */
function drawValue({ operation: { pick }, values }: Call, number: number, at: number): Indexed {
  const bits = pick >>> (4 + at)
  const value: Indexed = {
    id: 1e6 + number,
    badge: `badge ${bits % 16 === 0 ? (bits >>> 4) % KEYS.length : at}`,
    mail: bits % 5 === 0 ? null : `mail ${bits % 7 === 0 ? (bits >>> 3) % KEYS.length : at}`,
    group: bits % GROUPS,
    tags: ['all', `tag ${(bits >>> 2) % GROUPS}`],
  }
  values.push(textOf(value))
  return value
}

export const indexedCalls = {
  putIndexed: async (call, number) => {
    const at = call.operation.pick % KEYS.length
    const key = KEYS[at]!
    const value = drawValue(call, number, at)
    const ttl = call.operation.pick % 4 === 0 ? 0.5 + ((call.operation.pick >>> 8) % 20) / 10 : undefined
    if (ttl !== undefined)
      call.cluster.lives.set(textOf(value), { fromMs: call.cluster.simulation.now, ttlMs: ttl * 1000 })
    const revision = await unlessTaken(call, () => call.db.put(key, value, { ...deadline, ttl }), value)
    if (revision !== undefined) wrote(call, revision, new Map([[key, textOf(value)]]))
  },
  /** Two keys swap their values, which a unique index must allow in one command. */
  swapIndexed: async (call) => {
    const [one, other] = [call.operation.pick % KEYS.length, (call.operation.pick >>> 8) % KEYS.length].map(
      (at) => KEYS[at]!,
    ) as [string, string]
    if (one === other) return
    await call.db.txn(async (tx) => {
      const [first, second] = [await tx.get(one), await tx.get(other)]
      if (first === undefined || second === undefined) return
      tx.put(one, second)
      tx.put(other, first)
    }, deadline)
  },
  deleteIndexed: async (call) => {
    const key = KEYS[call.operation.pick % KEYS.length]!
    const { deleted, revision } = await call.db.delete(key, deadline)
    if (deleted) wrote(call, revision, new Map([[key, undefined]]))
    else saw(call, new Map([[key, undefined]]))
  },
  createIndex: async (call) => {
    const { cluster, operation, db } = call
    const index = operation.pick % 3 === 0 ? BADGE : OTHERS[(operation.pick >>> 4) % OTHERS.length]!
    await db.indexes.create({ ...index, ...deadline })
    cluster.counters.indexesMade++
    if (index === BADGE) cluster.badgesFrom ??= cluster.history.top
  },
  dropIndex: async ({ db, operation }) => {
    const { name } = OTHERS[(operation.pick >>> 4) % OTHERS.length]!
    if (operation.pick % 3 === 0) await db.indexes.rebuild({ name, ...deadline })
    else await db.indexes.drop({ name, ...deadline })
  },
  lookUp: async (call) => {
    const { where, matches } = QUERIES[call.operation.pick % QUERIES.length]!(
      (call.operation.pick >>> 8) % KEYS.length,
    )
    const found = new Map<string, string>()
    for await (const { key, value } of call.db.query({ prefix: PREFIX, where, ...readOf(call) }))
      found.set(key, textOf(value))
    const isOther: Wanted = (held) =>
      held === undefined || !matches(indexedOf(held)!) || isPastItsLife(call.cluster, held)
    saw(call, new Map(KEYS.map((key) => [key, found.get(key) ?? isOther])))
  },
} satisfies Record<string, Action>

interface LookUp {
  readonly where: NonNullable<Query['where']>
  readonly matches: (value: Indexed) => boolean
}

const QUERIES: readonly ((at: number) => LookUp)[] = [
  (at) => ({ where: { path: 'badge', eq: `badge ${at}` }, matches: ({ badge }) => badge === `badge ${at}` }),
  (at) => ({ where: { path: 'mail', eq: `mail ${at}` }, matches: ({ mail }) => mail === `mail ${at}` }),
  (at) => ({ where: { path: 'group', gte: at % GROUPS }, matches: ({ group }) => group >= at % GROUPS }),
  (at) => {
    const tag = `tag ${at % GROUPS}`
    return { where: { path: 'tags', has: tag }, matches: ({ tags }) => tags.includes(tag) }
  },
]

/**
 * A refusal by a unique index must name a key that had the same value. Returns the revision; undefined when
 * refused.
 */
async function unlessTaken(
  call: Call,
  write: () => Promise<{ readonly revision: number }>,
  value: Indexed,
): Promise<number | undefined> {
  try {
    return (await write()).revision
  } catch (error) {
    if (!ConcordError.is(error) || error.code !== 'NOT_UNIQUE') throw error
    call.cluster.counters.valuesTaken++
    call.cluster.history.refuse(textOf(value))
    const { index, other } = error.details as { readonly index: string; readonly other: string }
    const member = UNIQUE.find((name) => index.endsWith(name))
    if (member === undefined) throw new Violation('an answer is true', `${index} is not unique`)
    saw(call, new Map([[other, (held: Held) => indexedOf(held)?.[member] === value[member]]]))
    return undefined
  }
}

/** Badges are unique from the moment when a client was told so. */
export function checkBadges(
  { badgesFrom = Infinity, history }: SimulatedCluster,
  node: string,
  revision: number,
): void {
  if (revision <= badgesFrom) return
  const badges = new Map<string, string>()
  for (const key of KEYS) {
    const badge = indexedOf(history.valueAt(key, revision))?.badge
    if (badge === undefined) continue
    const other = badges.get(badge)
    if (other !== undefined)
      throw new Violation(
        'unique values are not doubled',
        `${other} and ${key} at ${revision} of ${node}: ${badge}`,
      )
    badges.set(badge, key)
  }
}

/** The indexes of a node find what it has. Nothing changes meanwhile. */
export async function checkIndexes(cluster: SimulatedCluster, name: string, db: OpenNode): Promise<void> {
  const own = { consistency: 'eventual' } as const
  const all: Indexed[] = []
  for await (const { value } of db.entries({ prefix: PREFIX, ...own })) all.push(value as Indexed)
  for (const { name: index, unique, isReady } of await db.with(own).indexes.list()) {
    const member = UNIQUE.find((one) => one === index)
    if (!unique || !isReady || member === undefined) continue
    const held = all.map((value) => value[member]).filter((one) => one !== null)
    if (new Set(held).size < held.length)
      throw new Violation('unique values are not doubled', `${name} has ${held.join(', ')}`)
  }
  for (let at = 0; at < KEYS.length; at++) {
    for (const query of QUERIES) {
      const { where, matches } = query(at)
      const found: number[] = []
      for await (const { value } of db.query<Indexed>({ prefix: PREFIX, where, ...own })) found.push(value.id)
      const expected = all.filter(matches).map(({ id }) => id)
      const { index } = await db.explain({ prefix: PREFIX, where, ...own })
      if (index !== null) cluster.counters.lookUpsByIndex++
      if (found.join() === expected.join()) continue
      const text = `${name} by ${index}, ${JSON.stringify(where)}: ${found.join()}, not ${expected.join()}`
      throw new Violation('look-ups find what is there', text)
    }
  }
}
