/** The members that a node reports while the voters change. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { logStatus } from '../../../engine/raft-driver/log-status.ts'
import { enterJoint, leaveJoint } from '../../../core/raft/membership.ts'
import type { Membership } from '../../../core/raft/index.ts'

const infoOf = (id: string) => ({ name: id.slice(0, 2), incarnation: id.slice(3), address: `${id}:1` })

const membersOf = (...ids: string[]) => Object.fromEntries(ids.map((id) => [id, infoOf(id)]))

function reported(membership: Membership): string[] {
  const { members } = logStatus({ membership, leader: 'n3/x' } as never, {} as never)
  return members.map(({ id, role, address }) => `${role} ${id} ${address}`)
}

test('a replaced voter is listed until the change completes', () => {
  const before = {
    voters: ['n1/x', 'n2/x', 'n3/x'],
    outgoing: [],
    learners: ['n1/y'],
    members: membersOf('n1/x', 'n1/y', 'n2/x', 'n3/x'),
    removed: [],
  }
  const voters = ['n1/y', 'n2/x', 'n3/x']
  const joint = enterJoint(before, { expected: 1, voters, learners: [], members: membersOf(...voters) })
  const after = voters.map((id) => `voter ${id} ${id}:1`)
  assert.deepEqual(reported(joint), [...after, 'voter n1/x n1/x:1'])
  assert.deepEqual(reported(leaveJoint(joint)), after)
})

test('a voter that becomes a learner is a voter until then, and is reported once', () => {
  const voters = ['n1/x', 'n2/x', 'n3/x']
  const members = membersOf(...voters)
  const before = { voters, outgoing: [], learners: [], members, removed: [] }
  const change = { expected: 1, voters: voters.slice(1), learners: ['n1/x'], members }
  const joint = enterJoint(before, change)
  const roles = (of: Membership) =>
    reported(of)
      .map((line) => line.split(' ', 2).join(' '))
      .sort()
  assert.deepEqual(roles(joint), ['voter n1/x', 'voter n2/x', 'voter n3/x'])
  assert.deepEqual(roles(leaveJoint(joint)), ['learner n1/x', 'voter n2/x', 'voter n3/x'])
})
