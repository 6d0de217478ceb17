// How the responses of members become metrics: clocks, lag, and members that temporarily have the same name.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { MemberFigures, MemberStatus, NodeFigures } from '../../../engine/plugin.ts'
import { MemberStates, onePerName } from '../../../plugins/prometheus/member-states.ts'

const figure = (id: string, more: Partial<MemberFigures> = {}) =>
  ({
    id,
    name: id.split('/')[0],
    role: 'voter',
    isSelf: false,
    isConnected: true,
    roundTripMs: 20,
    ...more,
  }) as MemberFigures

const answer = (id: string, lag: number, appliedIndex: number, wallMs: number) =>
  ({ id, name: id.split('/')[0], reachable: true, lag, state: { appliedIndex, wallMs } }) as MemberStatus

const silent = (id: string) =>
  ({ id, name: id.split('/')[0], reachable: false, lag: null, state: null }) as MemberStatus

const figures = (members: readonly MemberFigures[], commitIndex = 100) =>
  ({ members, raft: { commitIndex, appliedIndex: commitIndex } }) as unknown as NodeFigures

const self = figure('n1/a', { isSelf: true, isConnected: null, roundTripMs: null })

test('clock skew is corrected by half a round trip', () => {
  const now = figures([self, figure('n2/b')])
  const states = new MemberStates({ figures: () => now })
  states.update([answer('n1/a', 0, 100, 1_000_000), answer('n2/b', 3, 97, 1_005_010)])
  const [own, other] = states.metrics(now)
  assert.deepEqual([own!.clockSkewMs, other!.clockSkewMs], [0, 5000])
  assert.deepEqual([own!.lagEntries, other!.lagEntries], [0, 3])
})

test('the lag of a member that does not respond grows with the log', () => {
  const now = figures([self, figure('n2/b')])
  const states = new MemberStates({ figures: () => now })
  states.update([answer('n1/a', 0, 100, 0), answer('n2/b', 0, 100, 0)])
  states.update([answer('n1/a', 0, 100, 0), silent('n2/b')])
  const later = states.metrics(figures([self, figure('n2/b')], 150))
  assert.deepEqual([later[1]!.isReachable, later[1]!.lagEntries], [false, 50])
})

test('a disconnected member keeps its last round trip', () => {
  let now = figures([self, figure('n2/b')])
  const states = new MemberStates({ figures: () => now })
  states.update([answer('n1/a', 0, 100, 0), answer('n2/b', 0, 100, 0)])
  now = figures([self, figure('n2/b', { isConnected: false, roundTripMs: null })])
  states.update([answer('n1/a', 0, 100, 0), silent('n2/b')])
  assert.deepEqual(
    states.metrics(now).map(({ roundTripMs }) => roundTripMs),
    [0, 20],
  )
})

test('a new member is reachable if connected', () => {
  const now = figures([self, figure('n2/b'), figure('n3/c', { isConnected: false })])
  const states = new MemberStates({ figures: () => now })
  states.update([answer('n1/a', 0, 100, 0)])
  assert.deepEqual(
    states.metrics(now).map(({ isReachable }) => isReachable),
    [true, true, false],
  )
})

test('a member and its replacement with the same name are one series', () => {
  const now = figures([self, figure('n2/old', { isConnected: false }), figure('n2/new', { role: 'learner' })])
  const states = new MemberStates({ figures: () => now })
  const all = states.metrics(now)
  assert.equal(all.length, 3)
  const found = onePerName(all).map(({ name, role, isReachable }) => [name, role, isReachable])
  assert.deepEqual(found, [
    ['n1', 'voter', true],
    ['n2', 'learner', true],
  ])
})
