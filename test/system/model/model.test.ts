// One random program on the store of `open()`: see program.ts. model.slow.test.ts has all kinds.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'
import { seeds } from '../../support/seeds.ts'
import { CONFIG, type Kind, OPEN } from './kinds.ts'
import { EXCLUDED, methodsOf } from './methods.ts'
import { runProgram } from './program.ts'

for (const seed of seeds(1)) {
  test(`open behaves like the model, and seed ${seed} calls every method that is not excluded`, async (t) => {
    const used = await runProgram(t, OPEN, seed)
    const methods = methodsOf(await memoryNode(t, CONFIG))
    const covers = (excluded: string, method: string): boolean =>
      excluded === method || excluded === method.replace(/\..*/, '.*')
    const excluded = Object.values(EXCLUDED).flat()
    const missing = methods.filter(
      (method) => !used.has(method) && !excluded.some((one) => covers(one, method)),
    )
    assert.deepEqual(
      missing,
      [],
      `add a call of ${missing.join(', ')} to the program, or a reason to EXCLUDED`,
    )
    const unknown = excluded.filter((one) => !methods.some((method) => covers(one, method)))
    assert.deepEqual(unknown, [], `EXCLUDED names no method by ${unknown.join(', ')}`)
  })
}

test('a store that drops the TTL of a put fails, with the step and the command to replay it', async (t) => {
  const faulty: Kind = {
    ...OPEN,
    async start() {
      const db = await memoryNode(t, CONFIG)
      const put = db.put.bind(db)
      // A step that waits for the end of a short TTL would never end.
      db.put = (key, value, options) =>
        put(key, value, (options?.ttl ?? 0) < 1 ? options : { ...options, ttl: undefined })
      return {
        db,
        disturbances: [{ name: 'nothing', replacesStore: false, interrupts: [], run: async () => {} }],
      }
    },
  }
  const message =
    /^open, seed 1, step \d+ [^]*\.ttl: found null[^]*\n {2}put\(.*ttl: \d+[^]*\nReplay: SEED=1 npm test -- /
  await assert.rejects(runProgram(t, faulty, 1), { message })
})
