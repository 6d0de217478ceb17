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
