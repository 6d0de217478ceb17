// H80: a backup contains the state at one revision, while three nodes write and are killed.
import assert from 'node:assert/strict'
import { suite, test } from 'node:test'

import { usersKeys } from '../../../plugins/backup/format/contents.ts'
import { Keyring } from '../../../plugins/backup/format/keyring.ts'
import { readBackup } from '../../../plugins/backup/format/read-file.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { type TestCluster, type TestNode, testCluster } from '../../../runtime/testing/index.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { seeds } from '../../support/seeds.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

const KEYS = 40
const ROUNDS = 8

interface Seen {
  readonly revision: number
  readonly keys: Readonly<Record<string, unknown>>
}

async function contentsOf(file: AsyncIterable<Uint8Array>): Promise<Seen> {
  const { header, state } = await readBackup(file, new Keyring({ oldKeys: [] }))
  const keys: Record<string, unknown> = {}
  for await (const { key, value } of usersKeys(header, state)) keys[key] = value
  return { revision: header.revision, keys }
}

/** The states at these revisions, from a watch that begins with the first change. */
async function statesAt(
  { db }: TestNode,
  revisions: ReadonlySet<number>,
  last: number,
): Promise<Map<number, Seen['keys']>> {
  const found = new Map<number, Seen['keys']>()
  const now = new Map<string, unknown>()
  const waiting = [...revisions].toSorted((a, b) => a - b)
  const notePast = (revision: number): void => {
    while (waiting.length > 0 && waiting[0]! < revision) found.set(waiting.shift()!, Object.fromEntries(now))
  }
  for await (const { revision, changes } of db.watch({ after: 0 })) {
    notePast(revision)
    for (const { key, value } of changes) {
      if (value === undefined) now.delete(key)
      else now.set(key, value)
    }
    if (revision >= last) break
  }
  notePast(Infinity)
  return found
}

type State = 'go on' | 'pause' | 'over'

/** Writes until it is told to stop, whatever the results; sometimes several keys at once. */
async function writeOn(cluster: TestCluster, name: string, chance: Stream, work: { state: State }) {
  for (let count = 0; work.state !== 'over'; count++) {
    if (work.state === 'pause') {
      await cluster.advance(500)
      continue
    }
    const key = `k/${chance.below(KEYS)}`
    const value = `${name} ${count}`
    const other = { op: 'put', key: `k/${chance.below(KEYS)}`, value } as const
    const node = cluster.node(name)
    const write = async (): Promise<unknown> => {
      if (!node.isUp) return cluster.advance(20)
      if (chance.below(4) === 0) return node.db.delete(key)
      if (chance.below(3) > 0 || other.key === key) return node.db.put(key, value)
      return node.db.txn({ compare: [], success: [{ op: 'put', key, value }, other] })
    }
    await write().catch(() => cluster.advance(20))
  }
}

suite('backups under writes and kills', () => {
  for (const seed of seeds(3)) {
    test(`each contains the state at one revision between its start and its end: seed ${seed}`, async (t) => {
      const place = memoryPlace()
      const plugins = { backup: { place: () => place }, 'event-stream': true } as const
      const cluster = await testCluster({ nodes: 3, seed, config: { plugins } })
      t.after(() => cluster.close())
      const chance = new Stream(seed, 'backups')
      const work: { state: State } = { state: 'go on' }
      const writers = cluster.nodes.map(({ name }) => writeOn(cluster, name, new Stream(seed, name), work))
      const bounds = new Map<string, readonly [from: number, to: number]>()
      for (let round = 0; round < ROUNDS; round++) {
        const first = chance.below(3)
        const [maker, other] = [cluster.nodes[first], cluster.nodes[(first + 1) % 3]]
        const victim = [undefined, other, maker][round % 3]
        const kill = (): void => {
          if (victim?.isUp === true) cluster.crash(victim.name)
        }
        const { revision: from } = await maker!.db.put('bound', round)
        // While it is read, or when it is read and not stored yet.
        const making = maker!.db.backup.create().catch((error: Error) => error)
        if (chance.below(2) === 0) place.before = kill
        else await cluster.advance(chance.below(20)).then(kill)
        const made = await making
        kill()
        place.before = () => undefined
        if (victim !== undefined) await cluster.start(victim.name)
        await Promise.all(cluster.nodes.map(({ db }) => db.ready({ timeoutMs: 60_000 })))
        const { revision: to } = await maker!.db.put('bound', round)
        if (!(made instanceof Error)) bounds.set(made.name, [from, to])
        if (victim !== maker) continue
        // Its lock expires after a while.
        work.state = 'pause'
        await cluster.advance(31_000)
        work.state = 'go on'
      }
      work.state = 'over'
      await Promise.all(writers)
      const { revision: last } = await cluster.node('n1').db.put('end', 1)
      assert.ok(bounds.size >= ROUNDS / 2, `${bounds.size} backups were made`)
      const backups = new Map<string, Seen>()
      for (const name of bounds.keys()) backups.set(name, await contentsOf(place.read(name)))
      const wanted = new Set([...backups.values()].map(({ revision }) => revision))
      const states = await statesAt(cluster.node('n1'), wanted, last)
      for (const [name, { revision, keys }] of backups) {
        const [from, to] = bounds.get(name)!
        assert.ok(from <= revision && revision < to, `${from} <= ${revision} < ${to}`)
        assert.deepEqual(keys, states.get(revision), `at revision ${revision}`)
      }
    })
  }
})
