/** The loop of the leader, against a membership whose answers the test decides. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import {
  ConcordError,
  type Context,
  type ManagedMember,
  type MembershipControl,
} from '../../../engine/plugin.ts'
import { Controller } from '../../../plugins/autopilot/controller.ts'
import { ManualClock } from '../../support/clock.ts'

const member = (name: string, more: Partial<ManagedMember> = {}): ManagedMember => ({
  id: name,
  name,
  role: 'voter',
  isSelf: name === 'a',
  silentMs: 0,
  readyMs: 60_000,
  isCaughtUp: true,
  isLeaving: false,
  zone: undefined,
  operatorChoice: undefined,
  ...more,
})

/** A leader whose voter `c` stopped while it was leaving. Its changes are refused until `state.refuses` is false. */
function leader() {
  const clock = new ManualClock()
  const state = { refuses: true, isLeader: true, views: 0, attempts: 0, lines: [] as string[] }
  let members = [
    member('a'),
    member('b'),
    member('c', { isLeaving: true, isCaughtUp: false, silentMs: 1500 }),
  ]
  const membership: MembershipControl = {
    view() {
      state.views++
      return { index: 1, isSettled: true, isLeader: state.isLeader, wantedVoters: undefined, members }
    },
    async change() {
      state.attempts++
      if (state.refuses) throw new ConcordError('CHANGE_REFUSED', 'no', { details: { reason: 'noQuorum' } })
      members = members.slice(0, 2)
    },
    transferLeadership: () => assert.fail('the leader stays'),
    onChange: () => () => undefined,
  }
  const counts: Record<string, number> = {}
  const gauges: Record<string, (set: (value: number) => void) => void> = {}
  const metrics = {
    counter: ({ name }: { name: string }) => ({
      add: (by: number) => (counts[name] = (counts[name] ?? 0) + by),
    }),
    gauge: ({ name, collect }: { name: string; collect: (typeof gauges)[string] }) =>
      (gauges[name] = collect),
  }
  const line = (_: object, text: string) => state.lines.push(text)
  const ctx = { clock, metrics, log: { info: line, warn: line, debug() {} } } as unknown as Context
  const controller = new Controller(ctx, membership, {
    promoteAfterMs: 10_000,
    failoverMs: 3000,
    removeAfterMs: 60_000,
    leaveMs: 20_000,
  })
  controller.start()
  async function pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 50) {
      await setImmediate()
      await clock.advance(50)
    }
    await setImmediate()
  }
  const value = (name: string): number | undefined => {
    gauges[name]?.((found) => (counts[name] = found))
    return counts[name]
  }
  return { controller, state, pass, value }
}

test('a refused step is repeated with bounded pauses, and logged and listed once', async () => {
  const { controller, state, pass, value } = leader()
  await pass(20_000)
  assert.ok(state.attempts >= 10 && state.attempts <= 16, `${state.attempts} attempts`)
  assert.deepEqual([value('blocked'), value('failed_handovers')], [1, 0])
  state.refuses = false
  await pass(2000)
  assert.deepEqual([value('blocked'), value('failed_handovers')], [0, 1])
  assert.deepEqual(
    controller.report().steps.map(({ result }) => result),
    ['ok', 'noQuorum'],
  )
  assert.deepEqual(state.lines, [
    'a step of the autopilot did not complete',
    'took votes from members',
    'leaving members had stopped before their votes were moved',
  ])
})

test('a node that has ceased to lead, or is closed, no longer looks at the members', async () => {
  for (const isClosed of [false, true]) {
    const { controller, state, pass } = leader()
    if (isClosed) controller.stop()
    else state.isLeader = false
    await pass(500)
    const { views } = state
    await pass(5000)
    assert.deepEqual([state.views, state.attempts], [views, 1])
  }
})
