import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from './until.ts'

test('until resolves to the first truthy value of a sync or async condition', async () => {
  const values = [undefined, false, 0, 'found', 'later']
  assert.equal(await until('a value is found', () => values.shift()), 'found')
  let calls = 0
  assert.equal(await until('the third call', async () => ++calls === 3), true)
  assert.equal(calls, 3)
})

test('until names what it awaited at the deadline, even if the condition never settles', async () => {
  for (const condition of [() => false, () => new Promise<boolean>(() => {})]) {
    await assert.rejects(until('the node leads', condition, 10), {
      message: 'timed out after 10 ms waiting until the node leads',
    })
  }
})

test('until rejects with the error of the condition', async () => {
  await assert.rejects(
    until('the file parses', () => JSON.parse('{')),
    SyntaxError,
  )
})

test('until works while the timers are mocked', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  let calls = 0
  assert.equal(await until('the third call', () => ++calls === 3), true)
})
