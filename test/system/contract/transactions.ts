/** Transaction functions that await their calls in any way. The test runner fails a test that causes an unhandled rejection. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store, Transaction } from '../../../runtime/index.ts'
import { type RandomInteger, pick, seededIntegers, seeds } from '../../support/seeds.ts'
import type { Subject } from './surfaces.ts'

const KEYS = ['a', 'b', 'c']
const WAITS = ['at once', 'later', 'together', 'never'] as const

interface Step {
  readonly call: 'get' | 'getMany' | 'increment' | 'put' | 'delete'
  readonly key: string
  readonly amount: number
  readonly wait: (typeof WAITS)[number]
  readonly chain: 'nothing' | 'then' | 'catch' | 'finally'
}

/** One step increments `order`, and so tells the place of the transaction among all. It may be the only write. */
function drawSteps(below: RandomInteger): Step[] {
  const step = (call: Step['call'], key: string, amount: number): Step => ({
    call,
    key,
    amount,
    wait: pick(below, WAITS),
    chain: pick(below, ['nothing', 'nothing', 'then', 'catch', 'finally'] as const),
  })
  const calls = ['get', 'get', 'getMany', 'increment', 'increment', 'put', 'delete'] as const
  const steps = Array.from({ length: 1 + below(4) }, () =>
    step(pick(below, calls), pick(below, KEYS), below(100)),
  )
  return steps.toSpliced(below(steps.length + 1), 0, step('increment', 'order', 1))
}

function begin(tx: Transaction, prefix: string, { call, key, amount, chain }: Step): Promise<unknown> {
  if (call === 'put') tx.put(prefix + key, amount)
  if (call === 'delete') tx.delete(prefix + key)
  let answer: Promise<unknown> = Promise.resolve()
  if (call === 'get') answer = tx.get(prefix + key)
  if (call === 'getMany') answer = tx.getMany(KEYS.map((name) => prefix + name))
  if (call === 'increment') answer = tx.increment(prefix + key, { by: amount })
  if (chain === 'then') return answer.then((value) => value)
  if (chain === 'catch') return answer.catch(() => 'caught')
  return chain === 'finally' ? answer.finally(() => {}) : answer
}

function replay(model: Map<string, number>, { call, key, amount }: Step): unknown {
  if (call === 'getMany') return KEYS.map((name) => model.get(name))
  if (call === 'put') return void model.set(key, amount)
  if (call === 'delete') return void model.delete(key)
  if (call === 'increment') model.set(key, (model.get(key) ?? 0) + amount)
  return model.get(key)
}

/** Four callers change the same keys. All answers and the final values must be those of one transaction after the other. */
export async function checkContendedFunctions(stores: readonly Store[], seed: number): Promise<void> {
  const below = seededIntegers(seed)
  const prefix = `awaits/${seed}/`
  const plans = Array.from({ length: 4 }, () => Array.from({ length: 10 }, () => drawSteps(below)))
  const committed: { order: number; steps: Step[]; answers: unknown[] }[] = []
  let runs = 0
  const run = async (tx: Transaction, steps: Step[]) => {
    runs++
    const calls: Promise<unknown>[] = []
    for (const step of steps) {
      calls.push(begin(tx, prefix, step))
      if (step.wait === 'at once') await calls.at(-1)
    }
    for (const call of calls.filter((_, at) => steps[at]!.wait === 'later').reverse()) await call
    await Promise.all(calls.filter((_, at) => steps[at]!.wait === 'together'))
    return () => Promise.all(calls)
  }
  await Promise.all(
    plans.map(async (plan, caller) => {
      for (const steps of plan) {
        const answersOf = await stores[caller % stores.length]!.txn((tx) => run(tx, steps), {
          timeoutMs: 120_000,
        })
        const answers = await answersOf()
        committed.push({
          order: answers[steps.findIndex(({ key }) => key === 'order')] as number,
          steps,
          answers,
        })
      }
    }),
  )
  const model = new Map<string, number>()
  for (const { steps, answers } of committed.sort((a, b) => a.order - b.order))
    assert.deepEqual(
      { seed, steps, answers },
      { seed, steps, answers: steps.map((step) => replay(model, step)) },
    )
  const names = [...KEYS, 'order']
  assert.deepEqual(
    await stores[0]!.getMany(names.map((name) => prefix + name)),
    names.map((name) => model.get(name)),
  )
  assert.ok(runs > committed.length, 'functions have run again')
}

export function transactionTests(subject: Subject): void {
  test('contended transactions apply every write, whenever their functions await and whatever they catch', async () => {
    for (const seed of seeds(10)) await checkContendedFunctions([subject.db, subject.direct], seed)
  })

  test('increments that are not awaited count once, although a key has changed before them', async () => {
    const { db } = subject
    const ways: Record<string, (tx: Transaction, key: string) => unknown> = {
      directly: (tx, key) => tx.increment(key),
      'in an async function': async (tx, key) => void (await tx.increment(key)),
    }
    for (const [way, count] of Object.entries(ways)) {
      const keys = [`votes/${way}/1`, `votes/${way}/2`]
      let runs = 0
      await db.txn(async (tx) => {
        await tx.get('votes/poll')
        if (++runs === 1) await db.put('votes/poll', way)
        for (const key of keys) count(tx, key)
      })
      assert.deepEqual([runs, ...(await db.getMany(keys))], [2, 1, 1], way)
    }
  })

  test('a refused increment rejects its transaction, unless the function catches the error before it returns', async () => {
    const { db } = subject
    await db.put('refused/text', 'text')
    const ways: ((tx: Transaction) => unknown)[] = [
      (tx) => void tx.increment('refused/text'),
      (tx) => void tx.increment('refused/text').catch(() => {}),
      (tx) => [tx.increment('refused/text'), tx.get('refused/other')][1],
      (tx) => [tx.increment('refused/text').finally(() => {}), tx.get('refused/other')][1],
      (tx) =>
        [
          tx
            .increment('refused/text')
            .finally(() => {})
            .then(String),
          tx.get('refused/text'),
        ][1],
      (tx) => void tx.increment(''),
      (tx) => {
        tx.increment('refused/first')
          .then(() => tx.increment('refused/late'))
          .catch(() => {})
        void tx.get('refused/text')
      },
    ]
    for (const way of ways) {
      const run = (tx: Transaction): unknown => {
        tx.put('refused/other', 1)
        return way(tx)
      }
      await assert.rejects(db.txn(run), { code: /^INVALID_(VALUE|KEY|ARGUMENT)$/ }, String(way))
    }
    assert.equal(await db.get('refused/other'), undefined)

    await db.txn(async (tx) => {
      try {
        await tx.increment('refused/text')
      } catch {
        tx.put('refused/other', (await tx.get<string>('refused/text'))!)
      }
    })
    assert.deepEqual(await db.getMany(['refused/text', 'refused/other']), ['text', 'text'])
  })
}
