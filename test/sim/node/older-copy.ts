/**
 * The last fault of a run, on the disks that it has left: two of three members acknowledge writes, and one of the two then
 * returns with an older copy of its disk and elects a leader with the third. The member that still has the writes must stop
 * and keep them, without disturbing the others. The history forks on purpose, so the other checks are off.
 */
import { pino } from 'pino'
import { ConcordError } from '../../../core/errors.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { readDirectory } from '../../../runtime/storage/file/check.ts'
import { DIRECTORY } from '../../../runtime/testing/computer.ts'
import { Stream } from '../../../runtime/testing/prng.ts'
import { Violation } from '../raft/invariants.ts'
import type { PlanOptions } from '../raft/simulator.ts'
import { copyDisk } from '../../support/disk-files.ts'
import { log, type Member, type SimulatedCluster, streamOf } from './cluster.ts'
import { configOf } from './nodes.ts'
import { passes } from './passing.ts'

const CALL = { timeoutMs: 60_000 }
/** Long enough for a member to learn of a commit and to record it. */
const RECORDED_MS = 2000
const PUT_ATTEMPTS = 100
const PAUSE_MS = 50
const STOPS = 'a member with another history stops'

/** With this direction every seed ends so, if three voters are left. */
export const OLDER_COPY = 'older-copy'

export const hasOlderCopy = ({ seed, directed }: PlanOptions): boolean =>
  directed === OLDER_COPY || new Stream(seed, 'ends with an older copy').chance(0.08)

/** All processes must have ended. */
export async function requireOlderCopyNoticed(cluster: SimulatedCluster): Promise<void> {
  const members = cluster.members.filter(({ isGone }) => !isGone)
  if (members.length !== 3 || cluster.voters !== 3 || members.some((member) => member.log.isRotten)) return
  const random = streamOf(cluster, 'older copy')
  const first = random.below(3)
  const [holder, restored, behind] = [0, 1, 2].map((at) => members[(first + at) % 3]!) as [
    Member,
    Member,
    Member,
  ]
  // Restarts that earlier faults have planned must not happen.
  for (const member of members) member.isGone = true

  const all = await startAll(cluster, members)
  await put(cluster, all[0]!, 'before the copy', 'life')
  for (const node of all) await within(cluster, 'life', node.get('any', { consistency: 'strong', ...CALL }))
  const statuses = await within(cluster, 'life', Promise.all(all.map((node) => node.status())))
  // A replacement may still be in progress: two of the three are a quorum only when it is complete.
  const isSettled = statuses.every(
    (status) => status.members.length === 3 && status.members.every(({ role }) => role === 'voter'),
  )
  if (!isSettled) return
  // Without an election before the lost writes, no term is used twice, and only their commit reveals the loss.
  const keepsRunning = random.chance(0.5)
  for (const { computer } of keepsRunning ? [behind] : members) computer.kill()
  const copy = copyDisk(restored.computer.disk)

  const running = keepsRunning ? [holder, restored].map((member) => all[members.indexOf(member)]!) : undefined
  await writeHistory(cluster, random, [holder, restored], 'order', random.pick([1, 2, 30]), running)
  await passes(cluster, RECORDED_MS, () => false)
  for (const { computer } of [holder, restored]) computer.cutPower()
  const written = await endOfLog(cluster, holder)

  log(cluster, `${restored.name} has an older copy of its disk`)
  restored.computer.disk = copy
  const others = await writeHistory(cluster, random, [restored, behind], 'later', random.pick([0, 1, 2, 60]))

  const node = await within(cluster, 'life', startUnobserved(cluster, holder))
  const read = node.get('order 0', { consistency: 'strong', ...CALL }).then(
    () => 'has answered a strong read',
    async () => {
      const { error } = await node.closed
      return ConcordError.is(error) && error.code === 'DIVERGED' ? undefined : `has ended by ${String(error)}`
    },
  )
  const wrong = await within(cluster, STOPS, read)
  if (wrong !== undefined) throw new Violation(STOPS, `${holder.name} ${wrong}`)
  holder.computer.kill()
  const kept = await endOfLog(cluster, holder)
  if (kept !== written) throw new Violation('it keeps its writes', `its log ends at ${kept}, not ${written}`)
  for (const other of others) await put(cluster, other, 'afterwards', 'the others continue')
}

/** Runs two members, for one election or several, and writes through the first. May end with snapshots. */
async function writeHistory(
  cluster: SimulatedCluster,
  random: Stream,
  members: readonly Member[],
  prefix: string,
  writes: number,
  running?: OpenNode[],
): Promise<OpenNode[]> {
  let nodes = running ?? (await startAll(cluster, members))
  const restarts = async (): Promise<void> => {
    while (random.chance(0.25)) {
      for (const { computer } of members) computer.kill()
      nodes = await startAll(cluster, members)
    }
  }
  await restarts()
  for (let at = 0; at < writes; at++) await put(cluster, nodes[0]!, `${prefix} ${at}`, 'life')
  if (random.chance(0.5)) for (const node of nodes) await within(cluster, 'life', node.cluster.snapshot(CALL))
  await restarts()
  return nodes
}

/** The value fills segments quickly. A put may meet an election, or overload a node that has small limits. */
async function put(cluster: SimulatedCluster, node: OpenNode, key: string, invariant: string): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return void (await within(cluster, invariant, node.put(key, 'x'.repeat(3000), CALL)))
    } catch (error) {
      if (!ConcordError.is(error) || attempt === PUT_ATTEMPTS) throw error
    }
    await passes(cluster, PAUSE_MS, () => false)
  }
}

/** Resolves when all of them serve. */
async function startAll(cluster: SimulatedCluster, members: readonly Member[]): Promise<OpenNode[]> {
  log(cluster, `${members.map(({ name }) => name).join(', ')} start`)
  const serving = members.map(async (member) => {
    const node = await startUnobserved(cluster, member)
    await node.ready(CALL)
    await node.get('any', { consistency: 'strong', ...CALL })
    return node
  })
  return within(cluster, 'life', Promise.all(serving))
}

function startUnobserved(cluster: SimulatedCluster, member: Member): Promise<OpenNode> {
  const config = configOf(cluster, member)
  const observer = { ...config.definitions['observer']!, setup: () => ({}) }
  return member.computer.start({
    ...config,
    logger: pino({ level: 'silent' }),
    definitions: { ...config.definitions, observer },
  })
}

async function endOfLog(cluster: SimulatedCluster, { computer }: Member): Promise<string> {
  const { log: found, snapshots } = await within(cluster, 'life', readDirectory(DIRECTORY, computer.disk))
  const last = found?.image.entries.at(-1) ?? snapshots.at(-1)?.meta
  return `entry ${last?.index} of term ${last?.term}, written at ${last?.clusterTime}`
}

async function within<R>(cluster: SimulatedCluster, invariant: string, work: Promise<R>): Promise<R> {
  let isSettled = false
  const settle = (): boolean => (isSettled = true)
  work.then(settle, settle)
  // Without a running process, nothing else would keep the simulation going.
  cluster.simulation.after(CALL.timeoutMs + 1, () => undefined)
  if (await passes(cluster, CALL.timeoutMs, () => isSettled)) return work
  throw new Violation(invariant, `not within ${CALL.timeoutMs} ms`)
}
