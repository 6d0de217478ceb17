import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Simulation } from '../../../runtime/testing/simulation.ts'

test('a timer advances the time, however short its delay', async () => {
  const simulation = new Simulation(1)
  simulation.after(250, () => undefined)
  await simulation.step()
  simulation.after(1e-14, () => undefined)
  await simulation.step()
  assert.ok(simulation.now > 250, `${simulation.now}`)
})

test('the end of a tick comes after the promise callbacks of its event, and before all other events', async () => {
  const simulation = new Simulation(1)
  const { clock } = simulation
  const order: string[] = []
  clock.soon(() => {
    for (const name of ['first tick', 'second tick']) clock.endOfTick!(() => order.push(name))
    void Promise.resolve().then(() => order.push('promise'))
  })
  clock.soon(() => order.push('next event'))
  while (await simulation.step());
  assert.deepEqual(order, ['promise', 'first tick', 'second tick', 'next event'])
})
