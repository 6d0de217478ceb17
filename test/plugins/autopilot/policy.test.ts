import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Observer } from '../../../plugins/autopilot/observer.ts'
import {
  type ObservedMember,
  type Situation,
  type Step,
  failuresTolerated,
  nextStep,
} from '../../../plugins/autopilot/policy.ts'
import { bounded } from '../../../plugins/autopilot/report.ts'
import { type RandomInteger, pick, seededIntegers, seeds } from '../../support/seeds.ts'

const TIMING = { promoteAfterMs: 10_000, failoverMs: 3000, removeAfterMs: 60_000, leaveMs: 20_000 }

const silent = (ms: number): Partial<ObservedMember> => ({ silentMs: ms, missedMs: ms, isCaughtUp: false })
const STATES: Record<string, Partial<ObservedMember>> = {
  leaving: { isLeaving: true, leavingMs: 5000 },
  justLeaving: { isLeaving: true },
  new: { stableMs: 9999 },
  behind: { isCaughtUp: false },
  quiet: silent(1500),
  lost: silent(3000),
  gone: silent(60_000),
  unobserved: { ...silent(60_000), missedMs: 500 },
  promoted: { operatorChoice: 'voter' },
  demoted: { operatorChoice: 'learner' },
}

/** `a b:lost | c@east:behind`: voters, of which the first leads, then learners; each with its zone and states. */
function membersOf(text: string): ObservedMember[] {
  return text.split('|').flatMap((part, side) =>
    (part.match(/\S+/g) ?? []).map((word, at): ObservedMember => {
      const [head, ...states] = word.split(':')
      const [name, zone] = head!.split('@') as [string, string?]
      const healthy: ObservedMember = {
        id: `${name}/${side}${at}`,
        name,
        zone,
        role: side === 0 ? 'voter' : 'learner',
        isSelf: side === 0 && at === 0,
        silentMs: 0,
        missedMs: 0,
        leavingMs: 0,
        readyMs: 10_000,
        stableMs: 10_000,
        isCaughtUp: true,
        isLeaving: false,
        operatorChoice: undefined,
      }
      return Object.assign(healthy, ...states.map((state) => STATES[state]!)) as ObservedMember
    }),
  )
}

const situationOf = (text: string, more: Partial<Situation> = {}): Situation => ({
  members: membersOf(text),
  wantedVoters: undefined,
  leadsMs: 10_000,
  ...more,
})

function applied(situation: Situation, { promote, demote, remove, successor }: Step): Situation {
  const rest = situation.members.filter((member) => ![...promote, ...demote, ...remove].includes(member))
  const members: ObservedMember[] = [
    ...rest.filter(({ role }) => role === 'voter'),
    ...promote.map((member) => ({ ...member, role: 'voter' as const })),
    ...rest.filter(({ role }) => role === 'learner'),
    ...demote.map((member) => ({ ...member, role: 'learner' as const })),
  ]
  if (successor === undefined) return { ...situation, members }
  return { ...situation, members: members.map((each) => ({ ...each, isSelf: each.id === successor.id })) }
}

/** Applies steps until the policy has none. */
function settle(start: Situation, check?: (before: Situation, step: Step, after: Situation) => void) {
  const steps: Step[] = []
  let end = start
  for (let step = nextStep(end, TIMING); step !== undefined; step = nextStep(end, TIMING)) {
    const after = applied(end, step)
    check?.(end, step, after)
    end = after
    assert.ok(steps.push(step) <= 5, `the policy does not settle: ${steps.map(textOf).join(', ')}`)
  }
  return { steps, end }
}

/** `+d -b`: promotes and demotes; `>d`: transfers; `!b`: removes. */
function textOf({ promote, demote, remove, successor }: Step): string {
  const marked = (sign: string, members: readonly ObservedMember[]) => members.map(({ name }) => sign + name)
  const heir = successor === undefined ? [] : [successor]
  return [...marked('+', promote), ...marked('-', demote), ...marked('!', remove), ...marked('>', heir)].join(
    ' ',
  )
}

const TABLE: readonly (readonly [
  title: string,
  members: string,
  steps: string,
  more?: Partial<Situation>,
])[] = [
  ['three healthy voters stay as they are', 'a b c', ''],
  ['a fourth instance gets no vote', 'a b c | d', ''],
  ['five instances have five votes', 'a b c | d e', '+d +e'],
  ['the newest learners get the votes', 'a b c | d e f', '+e +f'],
  ['a learner that is behind gets no vote', 'a b c | d e:behind', ''],
  ['one voter becomes three in one change', 'a | b c', '+b +c'],
  ['two instances both vote', 'a | b', '+b'],
  ['a learner takes the vote of a lost voter in one change', 'a b:lost c | d', '+d -b'],
  ['a voter keeps its vote until failoverMs', 'a b:quiet c | d', ''],
  ['a voter that is behind keeps its vote', 'a b:behind c | d', ''],
  ['silence that the leader has not observed moves no vote', 'a b:unobserved c | d e:unobserved', ''],
  ['one lost voter of three keeps its vote without a spare', 'a b:gone c', ''],
  ['five voters with two lost become three', 'a b:lost c d:lost e', '-b -d'],
  ['five voters with one lost become three and a spare', 'a b c d:lost e', '-b -d'],
  ['a leader without a majority does nothing', 'a b:gone c:gone | d e f:gone', ''],
  ['a learner takes the vote of a leaving voter', 'a b:justLeaving c | d', '+d -b'],
  ['a leaving learner gets no vote', 'a b:lost c | d:leaving', ''],
  ['a leaving leader hands over to the newest voter', 'a:leaving b c | d', '+d, >d, -a'],
  [
    'a new leader does not hand over to a voter that it has not heard',
    'a:leaving b:behind c:behind',
    '',
    { leadsMs: 0 },
  ],
  ['leadership goes to a voter that is behind if no other stays', 'a:leaving b:behind', '>b, -a'],
  ['all old voters leave together', 'a:leaving b:leaving c:leaving | d e f', '+d +e +f -b -c, >f, -a'],
  ['the old voters leave after a surge', 'a:leaving b:leaving c:leaving e f | d', '+d -b -c, >d, -a'],
  ['six scale to one', 'a:leaving b:leaving c:leaving d:leaving e:leaving | f', '+f -b -c -d -e, >f, -a'],
  ['three scale to two', 'a b c:justLeaving', '-c'],
  ['the votes end on the leader when all leave', 'a:leaving b:leaving c:leaving | d:leaving', '-b -c'],
  ['a leaving voter waits for a learner that catches up', 'a b c:justLeaving | d:behind', ''],
  ['a leaving voter does not wait for long', 'a b c:leaving | d:behind', '-c'],
  ['a leaving voter stays while the majority needs it', 'a b:leaving c:quiet', ''],
  ['a leaving and a lost voter leave one', 'a b:leaving c:lost', '-b -c'],
  ['cluster.voters limits the votes', 'a b c | d e', '', { wantedVoters: 3 }],
  ['cluster.voters may be above five', 'a b c | d e f g', '+d +e +f +g', { wantedVoters: 7 }],
  ['a single vote moves on', 'a:leaving | b c', '+c, >c, -a', { wantedVoters: 1 }],
  ['a new leader takes no vote from a healthy member', 'a b c d', '', { leadsMs: 0 }],
  ['a new leader takes the vote of a leaving member', 'a b:justLeaving c d', '-b', { leadsMs: 0 }],
  ['a learner that an operator demoted gets no vote', 'a b:lost c | d:demoted', ''],
  ['a voter that an operator promoted keeps its vote', 'a b:promoted c d', '-c'],
  ['all voters that an operator promoted keep their votes', 'a b:promoted c:promoted d:promoted', ''],
  ['a voter that an operator promoted is replaced when it is lost', 'a b:promoted:lost c | d', '+d -b'],
  ['a later incarnation is left to core', 'a b:lost c | b', ''],
  ['a vote moves to a third zone', 'a@x b@x c@y | d@z', '+d -b'],
  ['no vote moves if the fullest zone stays as full', 'a@x b@x c@y | d@y', ''],
  ['a new leader moves no vote between zones', 'a@x b@x c@y | d@z', '', { leadsMs: 0 }],
  ['no vote moves between zones while a voter is quiet', 'a@x b@x c@y:quiet | d@z', ''],
  ['a lost vote goes to the emptiest zone', 'a@x b@y c@z:lost | d@z e@x', '+d -c'],
  ['five votes are spread over three zones', 'a@x b@x c@x | d@y e@y f@z', '+d +e +f -b'],
  ['new learners get no vote beside a single voter', 'a | b:new c:new', ''],
  ['new learners do not make three votes five', 'a b c | d e:new f:new', ''],
  ['one new learner becomes the third voter', 'a b | c:new d:new e:new', '+e'],
  ['no vote moves to a new learner for its zone', 'a b c | d@x:new e@y:new', ''],
  ['one new learner succeeds a lost voter', 'a b:lost c | d@x:new e@y:new f@z:new', '+f -b'],
  ['one new learner succeeds a leaving leader', 'a:justLeaving b c | d:new e:new f:new', '+f, >f, -a'],
  ['a new learner succeeds the only voter', 'a:justLeaving | b:new', '+b, >b, -a'],
  ['a free vote goes to a learner that is not new', 'a@x b@y c@z:lost | d@x e@z:new', '+d -c'],
  ['a new voter is the first to lose its vote', 'a b c d:lost e:new', '-d -e'],
  ['a silent learner is removed late', 'a b c | d:lost e:gone', '!e'],
  ['a learner that has left is removed soon', 'a b c | d:leaving:lost e:leaving:quiet', '!d'],
  ['a voter that is gone is replaced, then removed', 'a b:gone c | d', '+d -b, !b'],
]

describe('the policy', () => {
  for (const [title, members, expected, more] of TABLE) {
    test(title, () => assert.equal(settle(situationOf(members, more)).steps.map(textOf).join(', '), expected))
  }

  test('a crash loop cannot fill the cluster', () => {
    const crashed = (count: number) => Array.from({ length: count }, (_, i) => `x${i}:lost`).join(' ')
    assert.equal(nextStep(situationOf(`a b c | ${crashed(29)}`), TIMING), undefined)
    assert.equal(nextStep(situationOf(`a b c | ${crashed(30)} y:quiet`), TIMING)?.remove.length, 30)
  })

  test('a step names its reason', () => {
    const reasonOf = (text: string) => nextStep(situationOf(text), TIMING)?.reason
    assert.equal(reasonOf('a b:lost c:leaving | d e'), 'b has been silent for 3 s, c is leaving')
    assert.equal(reasonOf('a b c | d e'), '5 members can vote: 5 votes instead of 3')
    assert.equal(reasonOf('a@x b@x c@y | d@z'), 'the votes are spread over more zones')
  })
})

function randomCluster(random: RandomInteger): string {
  const zones = pick(random, [[''], ['@x', '@y'], ['@x', '@y', '@z'], ['', '@x', '@y', '@z', '@w']])
  const states = [
    '',
    '',
    '',
    '',
    ':new',
    ':new',
    ':leaving',
    ':behind',
    ':quiet',
    ':lost',
    ':gone',
    ':leaving:lost',
  ]
  const member = (name: string, choice: string, from: readonly string[]) =>
    name + pick(random, zones) + pick(random, from) + pick(random, ['', '', '', '', '', '', '', choice])
  const some = (prefix: string, choice: string) =>
    Array.from({ length: pick(random, [0, 1, 2, 2, 3, 4, 4, 6]) }, (_, i) =>
      member(prefix + i, choice, states),
    )
  const leader = member('a', ':promoted', ['', '', ':leaving'])
  return [leader, ...some('v', ':promoted'), '|', ...some('l', ':demoted')].join(' ')
}

const votersOf = ({ members }: Situation) => members.filter(({ role }) => role === 'voter')
const runs = (member: ObservedMember) => member.silentMs === 0
const hasMajority = (situation: Situation) =>
  votersOf(situation).filter(runs).length * 2 > votersOf(situation).length

function checkStep(before: Situation, step: Step, after: Situation): void {
  assert.ok(hasMajority(before) && hasMajority(after), 'a majority of the voters runs')
  for (const member of step.promote)
    assert.ok(
      member.isCaughtUp && !member.isLeaving && member.operatorChoice !== 'learner',
      'may be promoted',
    )
  for (const member of step.demote) {
    const isDeparting = member.isLeaving || member.missedMs >= TIMING.failoverMs
    assert.ok(!member.isSelf && (isDeparting || member.operatorChoice !== 'voter'), 'may be demoted')
  }
  for (const member of step.remove) assert.ok(member.role === 'learner' && !runs(member), 'may be removed')
  if (step.successor !== undefined) assert.ok(runs(step.successor) && !step.successor.isLeaving, 'may lead')
  const isForced =
    votersOf(before).some(({ isLeaving }) => isLeaving) ||
    votersOf(before).length > (before.wantedVoters ?? 5)
  if (!isForced)
    assert.ok(
      failuresTolerated(after.members) >= failuresTolerated(before.members),
      'tolerates no fewer failures',
    )
}

/** With members that are either healthy or clearly departing, the result is the best possible. */
function checkEnd(end: Situation): void {
  const voters = votersOf(end)
  const able = end.members.filter((each) => runs(each) && !each.isLeaving)
  if (able.length === 0) return assert.equal(voters.length, 1)
  assert.ok(!voters.some(({ isLeaving }) => isLeaving), 'no leaving member votes')
  const votes = [1, 2, 3, 3][able.length - 1] ?? 5
  assert.equal(voters.filter(runs).length, votes)
  assert.equal(failuresTolerated(end.members), Math.floor((votes - 1) / 2))
  const zones = [...new Set(able.map(({ zone }) => zone))]
  const sizes = (some: readonly ObservedMember[]) =>
    zones.map((z) => some.filter(({ zone }) => zone === z).length)
  const fullest = Math.max(...sizes(voters.filter(runs)))
  const roomBelow = sizes(able).reduce((sum, size) => sum + Math.min(size, fullest - 1), 0)
  assert.ok(roomBelow < votes, 'no choice has fewer votes in its fullest zone')
}

for (const seed of seeds(1)) {
  test(`from any state the policy settles by safe steps, seed ${seed}`, () => {
    const random = seededIntegers(seed)
    for (let run = 0; run < 1500; run++) {
      const text = randomCluster(random)
      const wantedVoters = pick(random, [undefined, undefined, undefined, 1, 2, 3, 4, 7])
      const clear = text.replaceAll(/:(new|behind|quiet|promoted|demoted)/g, '')
      try {
        settle(situationOf(text, { wantedVoters, leadsMs: pick(random, [0, 10_000]) }), checkStep)
        if (hasMajority(situationOf(clear))) checkEnd(settle(situationOf(clear), checkStep).end)
      } catch (error) {
        throw new Error(`${text}, wanted ${wantedVoters}`, { cause: error })
      }
    }
  })
}

test('a stall of the leader does not count as silence of its members', () => {
  const observer = new Observer(500)
  const missedAt = (nowMs: number, silentMs: number) => {
    const members = membersOf('a b').map((member) => ({ ...member, silentMs }))
    const view = { index: 1, isSettled: true, isLeader: true, wantedVoters: undefined, members }
    return observer.observe(view, nowMs).members[1]!.missedMs
  }
  assert.deepEqual(
    [missedAt(0, 9000), missedAt(250, 9250), missedAt(60_000, 69_000), missedAt(60_250, 10)],
    [0, 250, 750, 10],
  )
})

test('the report of the largest cluster fits its limit', () => {
  const name = 'n'.repeat(63)
  const member = { id: `${name}/0123456789abcdef`, zone: name, isLeaving: false, isCaughtUp: true }
  const step = { at: 0, kind: 'remove', members: Array(10).fill(name), reason: name, result: 'ok' } as const
  const report = bounded({
    failuresTolerated: 2,
    wantedVoters: 5,
    steps: Array.from({ length: 20 }, () => step),
    members: Array.from({ length: 64 }, () => member),
  })
  assert.ok(JSON.stringify(report).length <= 8192)
  assert.equal(report.steps.length, 3)
  assert.ok(report.members.length > 20)
})
