// The order in which reads get room, and the rules that keep them moving.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadBudget } from '../../../engine/node/read-budget.ts'
import { ReadMemory } from '../../../engine/node/read-memory.ts'
import { ReadRoom } from '../../../runtime/lifecycle/memory-limits.ts'
import { ManualClock, settled } from '../../support/clock.ts'
import { seededIntegers, seeds } from '../../support/seeds.ts'

const MiB = 1024 * 1024
const LIMIT = 8 * MiB

function setUp() {
  const clock = new ManualClock()
  const budget = new ReadBudget(clock, () => LIMIT)
  const holding = (bytes: number, client = 'other'): ReadMemory => {
    const memory = new ReadMemory(budget, client, true)
    memory.hold(bytes)
    return memory
  }
  const pass = async (ms: number, each = (): void => {}): Promise<void> => {
    for (let left = ms; left > 0; left -= 250) await clock.advance(250).then(each)
  }
  return { clock, budget, holding, pass }
}

test('calls get room in their order, and clients take turns', async () => {
  const { holding } = setUp()
  const full = [holding(LIMIT), holding(LIMIT)]
  const served: string[] = []
  const waits = ['a1', 'a2', 'a3', 'b1', 'b2'].map(async (name) => {
    await holding(0, name[0]).wait(MiB)
    served.push(name)
  })
  assert.equal(holding(0).wait(100), undefined, 'a small read does not wait')
  await settled()
  assert.equal(served.length, 0)
  full[0]!.close()
  await Promise.all(waits)
  assert.deepEqual(served, ['a1', 'b1', 'a2', 'b2', 'a3'])
})

test('one holder of any size leaves room for another read', () => {
  const { holding } = setUp()
  holding(100 * LIMIT)
  assert.equal(holding(0).wait(100 * LIMIT), undefined)
})

test('a wait ends at its deadline, by its signal, and with its call, and leaves no timer', async () => {
  const { clock, holding, pass } = setUp()
  holding(LIMIT)
  holding(LIMIT)
  const abort = new AbortController()
  const over = holding(0)
  const ends = Promise.all([
    assert.rejects(holding(0).wait(MiB, { deadlineMs: 500 })!, {
      code: 'OVERLOADED',
      outcome: 'not-applied',
      message: /8388608 bytes \(limits\.readBytes\)/,
    }),
    assert.rejects(holding(0).wait(MiB, { deadlineMs: 9000, signal: abort.signal })!, { name: 'AbortError' }),
    assert.rejects(over.wait(MiB)!, { name: 'AbortError' }),
  ])
  abort.abort()
  over.close()
  await pass(1000)
  await ends
  assert.deepEqual(clock.delaysMs, [])
})

test('a reader that pauses is evicted only while others wait, and one that reads is evicted last', async () => {
  const { holding, pass } = setUp()
  const evicted: ReadMemory[] = []
  const park = (memory: ReadMemory): void =>
    memory.park(() => {
      evicted.push(memory)
      memory.close()
    })
  const [reading, stuck] = [holding(LIMIT), holding(LIMIT)]
  park(reading)
  park(stuck)
  await pass(5000)
  assert.equal(evicted.length, 0)
  const first = holding(0).wait(MiB)
  await pass(3000, () => park(reading))
  await first
  assert.equal(evicted.indexOf(stuck), 0)

  const slow = [reading, holding(LIMIT)]
  const second = holding(0).wait(MiB)
  await pass(29_000, () => slow.forEach(park))
  assert.equal(evicted.length, 1)
  await pass(1500, () => slow.forEach(park))
  await second
  assert.equal(evicted.length, 2)
})

for (const seed of seeds(3, 3)) {
  test(`holders that grow all finish, within a bound (seed ${seed})`, async () => {
    const { budget, holding } = setUp()
    const chance = seededIntegers(seed)
    let peakBytes = 0
    const grow = async (memory: ReadMemory): Promise<void> => {
      for (let steps = 1 + chance(12); steps > 0; steps--) {
        const room = memory.wait(MiB)
        if (room !== undefined) await room
        memory.hold(chance(MiB))
        peakBytes = Math.max(peakBytes, budget.heldBytes)
        for (let pauses = 1 + chance(3); pauses > 0; pauses--) await new Promise(setImmediate)
      }
      memory.close()
    }
    await Promise.all(Array.from({ length: 60 }, () => grow(holding(0, `client ${chance(3)}`))))
    assert.ok(peakBytes >= LIMIT && peakBytes <= 2 * LIMIT, `${peakBytes} bytes`)
    assert.equal(budget.heldBytes, 0)
  })
}

test('reads and a change log in memory share the room that the data leaves', () => {
  let usedMiB = 0
  const config = { limits: {}, storage: { dir: 'data' }, ownsProcess: true } as ConstructorParameters<
    typeof ReadRoom
  >[0]
  const room = new ReadRoom(
    config,
    { availableBytes: 1200 * MiB, heapBytes: 1024 * MiB },
    () => usedMiB * MiB,
  )
  const retention = room.bound({ retainBytes: 256 * MiB })!
  const inMiB = (): number[] =>
    [room.budgetBytes(0), retention.retainBytes, room.budgetBytes(retention.retainBytes)].map((bytes) =>
      Math.round(bytes / MiB),
    )
  assert.deepEqual(inMiB(), [64, 256, 64], 'by the heap')
  usedMiB = 800
  assert.deepEqual(inMiB(), [50, 67, 17], 'at the default quota')
})
