// A node that was caught up by a snapshot gets the changes that it missed from other members, or reports that
// they are gone.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { MissingChanges } from '../../../engine/raft-driver/missing-changes.ts'
import { serve, type ServingNode } from '../../../engine/raft-driver/peers/rpc-handlers.ts'
import { CrashDisk } from '../../../runtime/testing/disk.ts'
import { openOn } from '../../runtime/storage/fixtures.ts'
import { ManualClock, settled } from '../../support/clock.ts'
import { rejection } from '../../support/outcome.ts'
import { entriesOf, Kept, keptOn, upTo } from './kept.ts'

const entries = entriesOf(900, 1000)

/** A node that has applied `applied` entries, and has saved its blocks after every `every` entries. */
async function member(
  applied: number,
  every: number,
  retainBytes = 1 << 26,
  disk = new CrashDisk(),
): Promise<Kept> {
  const kept = await keptOn(disk, entries, { retainBytes })
  for (let at = 0; at < applied; at += every) {
    kept.apply(entries.slice(at, Math.min(applied, at + every)))
    await kept.saved()
  }
  return kept
}

/** Installs the state of another node, as a leader's snapshot does. */
function install(node: Kept, from: Kept): void {
  const { revision, clusterTime, appliedIndex: index, appliedTerm: term } = from.machine
  Object.assign(node.machine, { revision, clusterTime, appliedIndex: index, appliedTerm: term })
  node.log.installed(node.machine, { index, term })
}

interface Asking {
  readonly missing: MissingChanges
  readonly clock: ManualClock
  readonly asked: string[]
}

function asking(
  node: Kept,
  others: Readonly<Record<string, Kept | 'off' | 'away'>>,
  { readPoint = async (): Promise<void> => {}, answerMs = 0 } = {},
): Asking {
  const clock = new ManualClock()
  const asked: string[] = []
  const call = (
    to: string | { readonly address: string },
    request: Uint8Array,
    { deadlineMs }: { readonly deadlineMs: number },
  ): Promise<Uint8Array> => {
    const name = typeof to === 'string' ? to : to.address
    const other = others[name]!
    asked.push(name)
    if (other === 'away') return Promise.reject(new ConcordError('CANNOT_CONNECT', 'not reached'))
    if (deadlineMs < clock.nowMs + answerMs) return Promise.reject(new ConcordError('TIMEOUT', 'too late'))
    const changeLog = other === 'off' ? undefined : other.log
    return serve({ nowMs: () => 0, changeLog } as unknown as ServingNode, request)
  }
  const voters = ['self', ...Object.keys(others)]
  const missing = new MissingChanges(
    node.log,
    { call },
    {
      id: 'self',
      leader: { id: 'leader' },
      membership: { voters, outgoing: [], learners: [], members: {}, removed: [] },
      nowMs: () => clock.nowMs,
      refusal: undefined,
      readPoint,
      fail: (error) => assert.fail(error),
    },
  )
  return { missing, clock, asked }
}

async function untilDone({ missing, clock }: Asking, node: Kept): Promise<void> {
  for (let round = 0; round < 100 && node.log.gap !== undefined; round++) {
    missing.maybeFetch()
    await clock.advance(1000)
    await settled()
  }
  assert.equal(node.log.gap, undefined)
}

test('missing changes are fetched without gap or overlap', async () => {
  const node = await member(130, 70)
  const leader = await member(800, 90)
  const reader = node.log.read({ after: 100 })[Symbol.asyncIterator]()
  install(node, leader)
  const seen: number[] = []
  const reading = (async () => {
    while (seen.length < 750) seen.push((await reader.next()).value!.revision)
  })()
  await untilDone(asking(node, { leader }), node)
  node.apply(entries.slice(800))
  await reading
  assert.deepEqual(seen, upTo(850, 101), 'a reader before the gap waits for the missing changes')
  assert.deepEqual(await node.revisions(0), upTo(900))
})

test('offered changes count as kept, and are awaited only as far back as a reader needs them', async () => {
  const node = await keptOn(new CrashDisk(), [])
  const other = await member(800, 80)
  install(node, other)
  node.log.offerMissing(0)
  assert.deepEqual([node.log.range.oldest, node.log.awaitedGap], [0, undefined])
  const first = node.log.read({ after: 700 }).next()
  for (let gap = node.log.awaitedGap; gap !== undefined; gap = node.log.awaitedGap) {
    const { block, bytes } = await other.log.blockWith(gap.through)
    await node.log.fill(gap, block, bytes)
  }
  assert.equal((await first).value?.revision, 701)
  assert.equal(node.log.gap?.through, 640)
  node.log.giveUpGap()
  assert.equal(node.log.range.oldest, 640)
})

test('each member provides the missing changes it has', async () => {
  const node = await keptOn(new CrashDisk(), [])
  const leader = await member(800, 80, 200_000)
  const second = await member(790, 110)
  const { oldest } = leader.log.range
  assert.ok(oldest > 500)
  install(node, leader)
  const asks = asking(node, { off: 'off', leader, second })
  await untilDone(asks, node)
  assert.equal(asks.asked[0], 'leader')
  assert.deepEqual(await node.revisions(0), upTo(800))
})

test('COMPACTED comes only after asking every member', async () => {
  const node = await member(130, 70)
  const leader = await member(800, 80, 200_000)
  const reader = node.log.read({ after: 130 })[Symbol.asyncIterator]()
  install(node, leader)
  const waiting = rejection(reader.next())
  const others: Record<string, Kept | 'off' | 'away'> = { leader, other: 'away' }
  const asks = asking(node, others)
  asks.missing.maybeFetch()
  await settled()
  assert.notEqual(node.log.gap, undefined)
  others['other'] = 'off'
  await untilDone(asks, node)
  const error = (await waiting) as Error & { readonly details: { readonly oldest: number } }
  assert.equal((error as { code?: string }).code, 'COMPACTED')
  assert.equal(error.details.oldest, leader.log.range.oldest)
  assert.deepEqual(await node.revisions(error.details.oldest), upTo(800, error.details.oldest + 1))
})

test('a block that is larger than one response is sent in pieces', async () => {
  const three = entriesOf(3, 1_000_000)
  const large = [{ ...three[0]!, data: Buffer.concat(three.map(({ data }) => data)) }]
  const leader = await keptOn(new CrashDisk(), large)
  leader.apply(large)
  const node = await keptOn(new CrashDisk(), [])
  install(node, leader)
  await untilDone(asking(node, { leader }), node)
  assert.deepEqual(await node.revisions(0), [1, 2, 3])
})

/** A leader that responds to a number of calls, and is then unreachable. */
function goingAway(there: Kept, calls: number): { readonly leader: Kept | 'away' } {
  let left = calls
  return {
    get leader() {
      return left-- > 0 ? there : 'away'
    },
  }
}

test('blocks that have been received are not fetched again after a lost connection', async () => {
  const node = await member(130, 70)
  const leader = await member(800, 90)
  install(node, leader)
  const cut = asking(node, goingAway(leader, 3))
  cut.missing.maybeFetch()
  await settled()
  const through = node.log.gap!.through
  assert.ok(through > 130 && through < 800, `${through}`)
  const again = asking(node, { leader })
  await untilDone(again, node)
  assert.deepEqual(await node.revisions(0), upTo(800))
  const other = await member(130, 70)
  install(other, leader)
  const atOnce = asking(other, { leader })
  await untilDone(atOnce, other)
  assert.equal(cut.asked.length - 1 + again.asked.length, atOnce.asked.length)
})

for (const has of ['all', 'a part'] as const) {
  test(`after a restart the rest is fetched from a member that has ${has} of it`, async () => {
    const disk = new CrashDisk()
    const node = await member(130, 70, undefined, disk)
    const leader = await member(800, 90)
    install(node, leader)
    const { missing } = asking(node, goingAway(leader, 3))
    missing.maybeFetch()
    await settled()
    node.apply(entries.slice(800, 850))
    await node.saved()
    const through = node.log.gap!.through

    const restarted = new Kept((await openOn(disk.processCrash())).changes)
    Object.assign(restarted.machine, { revision: 850, appliedIndex: 850 })
    const snapshot = { index: 850, term: 1 }
    await restarted.log.recover({ machine: restarted.machine, snapshot, entries: [] })
    assert.equal(restarted.log.gap?.through, through)
    const reader = restarted.log.read({ after: 100 })
    const seen = [await reader.next(), await reader.next()].map(({ value }) => value?.revision)
    assert.deepEqual(seen, [101, 102])
    const helper = has === 'all' ? leader : await member(800, 80, 700_000)
    await untilDone(asking(restarted, { leader: helper }), restarted)
    const oldest = has === 'all' ? 0 : helper.log.range.oldest
    assert.equal(restarted.log.range.oldest, oldest)
    assert.deepEqual(await restarted.revisions(oldest), upTo(850, oldest + 1))
    const rest: number[] = []
    const reading = (async () => {
      while (rest.at(-1) !== 850) rest.push((await reader.next()).value!.revision)
    })()
    if (has === 'all') await reading
    else assert.equal((await rejection(reading)).code, 'COMPACTED')
    assert.deepEqual(rest, upTo(rest.at(-1)!, 103), 'no change is skipped')
    assert.ok(has === 'all' || rest.at(-1)! <= 130)
  })
}

test('a full history makes room for the missing changes, also after a restart', async () => {
  const retainBytes = 800_000
  const disk = new CrashDisk()
  const node = await member(700, 50, retainBytes, disk)
  const leader = await member(800, 30)
  install(node, leader)
  node.apply(entries.slice(800, 850))
  await node.saved()

  const restarted = new Kept((await openOn(disk.processCrash())).changes, { retainBytes })
  Object.assign(restarted.machine, { revision: 850, appliedIndex: 850 })
  await restarted.log.recover({ machine: restarted.machine, snapshot: { index: 850, term: 1 }, entries: [] })
  await untilDone(asking(restarted, { leader }), restarted)
  assert.deepEqual(await restarted.revisions(600), upTo(850, 601))
  assert.ok(restarted.log.sizeBytes <= retainBytes)
})

test('a gap that is larger than the history is fetched only as far as it fits', async () => {
  const node = await member(100, 50, 400_000)
  const leader = await member(900, 50)
  install(node, leader)
  const fetching = asking(node, { leader })
  await untilDone(fetching, node)
  assert.deepEqual(await node.revisions(), upTo(900, 751))
  assert.equal(fetching.asked.length, 4)
})

test('pieces of different blocks are never joined', async () => {
  const large = entriesOf(4, 900_000)
  const data = (some: typeof large): Buffer => Buffer.concat(some.map((entry) => entry.data))
  const cutAt = async (place: number): Promise<Kept> => {
    const pair = [large.slice(0, place), large.slice(place)].map((some, i) => ({
      ...large[i]!,
      data: data(some),
    }))
    const kept = await keptOn(new CrashDisk(), pair)
    kept.apply(pair)
    return kept
  }
  const [before, after] = [await cutAt(1), await cutAt(2)]
  const node = await keptOn(new CrashDisk(), [])
  install(node, before)
  let calls = 0
  const others = {
    get leader() {
      return calls++ === 0 ? before : after
    },
  }
  await untilDone(asking(node, others), node)
  assert.deepEqual(await node.revisions(0), [1, 2, 3, 4])
})

test('a member that cannot read its history is passed over, and does not stop the node that asks', async (t) => {
  const node = await member(130, 70)
  const [leader, second] = [await member(800, 90), await member(800, 90)]
  t.mock.method(leader.log, 'blockWith', () => Promise.reject(new ConcordError('STORAGE_FAILED', 'EIO')))
  install(node, leader)
  await untilDone(asking(node, { leader, second }), node)
  assert.deepEqual(await node.revisions(0), upTo(800))
})

test('a snapshot that is older than the recorded changes hides none of them, also after a restart', async () => {
  const disk = new CrashDisk()
  await member(500, 70, undefined, disk)
  const restartedDisk = disk.processCrash()
  const node = await keptOn(restartedDisk, entries)
  install(node, await member(300, 100))
  node.apply(entries.slice(300, 600))
  await node.saved()
  assert.deepEqual(await node.revisions(0), upTo(600))

  const restarted = await keptOn(restartedDisk.processCrash(), entries)
  restarted.apply(entries.slice(0, 600))
  assert.deepEqual(await restarted.revisions(0), upTo(600))
})

test('each gap gets all its rounds, even if the gap before it was given up', async () => {
  const node = await member(100, 50)
  const roundsFor = async (applied: number): Promise<number> => {
    install(node, await member(applied, 100))
    await untilDone(asks, node)
    return asks.asked.splice(0).length
  }
  const asks = asking(node, { leader: 'away' })
  assert.deepEqual([await roundsFor(200), await roundsFor(300)], [30, 30])
})

test('the fetching waits for the entries that the node lacks, and gives a slow answer more time', async () => {
  const node = await member(130, 70)
  const leader = await member(300, 90)
  install(node, leader)
  const caughtUp = Promise.withResolvers<void>()
  const asks = asking(node, { leader }, { readPoint: () => caughtUp.promise, answerMs: 8000 })
  asks.missing.maybeFetch()
  await settled()
  assert.deepEqual(asks.asked, [])
  caughtUp.resolve()
  await untilDone(asks, node)
  assert.deepEqual(await node.revisions(0), upTo(300))
})
