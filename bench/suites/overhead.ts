/**
 * What a cluster of three costs beyond the floor, idle and for one put, and what the plugins of production add. Needs Linux, for
 * the figures of /proc.
 *
 * The writing system calls are those of the three servers. Other load on the machine does not change their number.
 */
import { startFloor } from '../overhead/floor.ts'
import { etcdPeer } from '../peers/etcd.ts'
import { skipped } from '../peers/peer.ts'
import { freePorts } from '../servers.ts'
import { countsOf, fillByPuts, getFrom, putTo, VALUES } from '../single/calls.ts'
import { idleRounds } from '../single/idling.ts'
import { build, startNode, startThree, withPlugins } from '../single/nodes.ts'
import { only, resultOf, takeTurns } from '../single/rounds.ts'
import { inSequence, merge, type Suite } from '../suite.ts'
import { pick } from '../values.ts'

const FLOOR = 'the floor'

export const overheadSuite: Suite = async (settings, say) => {
  if (process.platform !== 'linux') {
    skipped('the suite overhead', 'it needs Linux')
    return merge([])
  }
  say('building')
  build()
  return inSequence([idleMembers, putAtLeader, getWithPlugins])(settings, say)
}

const idleMembers: Suite = async ({ quick, plan }, say) => {
  await using stack = new AsyncDisposableStack()
  say('idle members')
  const plain = await startThree(stack)
  const equipped = await startThree(stack, withPlugins)
  const floor = await startFloor(stack)
  const etcd = await etcdPeer(stack, 3)
  for (const { db } of [plain, equipped]) await putTo(db)(0)
  await floor.put(pick(VALUES, 0))
  await etcd?.put('key', pick(VALUES, 0))
  const clusters = [
    { what: 'idle member', pids: plain.pids },
    { what: 'idle member with plugins', pids: equipped.pids },
    ...(etcd === undefined ? [] : [{ what: 'idle member of etcd', pids: etcd.pids }]),
  ]
  const groups = [floor, ...clusters].map(({ pids }) => pids)
  const rounds = await idleRounds(groups, quick ? plan.rounds : 2 * plan.rounds + 1, quick)
  for (const { db } of [plain, equipped]) await getFrom(db)(0)
  return merge(
    clusters.map(({ what }, at) =>
      resultOf(
        what,
        rounds.map((round) => [round[at + 1]!, round[0]!]),
        FLOOR,
      ),
    ),
  )
}

const putAtLeader: Suite = async (settings, say) => {
  await using stack = new AsyncDisposableStack()
  say('puts at the leader')
  const { db, pids } = await startThree(stack)
  const floor = await startFloor(stack)
  const rounds = await takeTurns(
    [
      { call: putTo(db), pids },
      { call: (n) => floor.put(pick(VALUES, n)), pids: floor.pids },
    ],
    countsOf(settings, 6000, 100),
  )
  return resultOf('put at the leader', only(rounds, ['writing system calls']), FLOOR)
}

const getWithPlugins: Suite = async (settings, say) => {
  await using stack = new AsyncDisposableStack()
  say('gets with plugins and without')
  const [port] = await freePorts(1)
  const [equipped, plain] = [await startNode(stack, withPlugins(port!)), await startNode(stack)]
  for (const { db } of [equipped, plain]) await fillByPuts(db)
  const rounds = await takeTurns(
    [
      { call: getFrom(equipped.db), pids: equipped.pids },
      { call: getFrom(plain.db), pids: plain.pids },
    ],
    countsOf(settings, 10_000, 500),
  )
  return resultOf('get by socket with plugins', only(rounds, ['CPU time, µs']), 'no plugins')
}
