/**
 * What a repaired cluster must provide: service on every node, one state, all changes for all watches, and
 * every response.
 */
import { Violation } from '../raft/invariants.ts'
import { readAll } from './change-reader.ts'
import { checkIndexes } from './indexed.ts'
import { passes } from './passing.ts'
import { differenceOfCopies } from './watchers.ts'
import { fail, type Member, running, type SimulatedCluster } from './cluster.ts'

/** The time limit until a repaired cluster serves again on every node. */
const LIFE_MS = 60_000
/**
 * Between a refusal and the next attempt. A refusal may come at once, so without a pause no time would pass.
 */
const PAUSE_MS = 50
/** Longer than the deadline of any call. */
const ANSWER_MS = 60_000

/** Every member accepts a write, and all members reach the same state. */
export async function requireProgress(cluster: SimulatedCluster): Promise<void> {
  const waiting = new Map<Member, Asked>()
  const isServed = (): boolean => {
    mendStarted(cluster)
    for (const member of cluster.members) ask(cluster, member, waiting)
    return cluster.members.every((member) => member.isGone || waiting.get(member)?.isServed)
  }
  if (!(await passes(cluster, LIFE_MS, isServed))) {
    const left = cluster.members.filter((member) => !member.isGone && waiting.get(member)?.isServed !== true)
    throw new Violation('life', `no response from ${left.map(({ name }) => name).join(', ')}`)
  }
  const top = cluster.history.top
  let same = false
  const isSame = (): boolean => {
    void agree(cluster, top).then((yes) => (same = yes))
    return same
  }
  if (!(await passes(cluster, LIFE_MS, isSame)))
    throw new Violation('life', 'the nodes do not come to one state')
  const isRead = (): boolean =>
    running(cluster).every(({ readTo }) => cluster.history.nextAfter(readTo) === undefined)
  if (!(await passes(cluster, LIFE_MS, isRead)))
    throw new Violation('life', 'not every reader of the changes comes to their end')
  await demandCopies(cluster)
  await demandOfEach(cluster, 'what is kept of the changes cannot be read', (member) =>
    readAll(cluster, member),
  )
  await demandOfEach(cluster, 'look-ups by indexes have no end', ({ name, node }) =>
    checkIndexes(cluster, name, node!),
  )
}

async function demandOfEach(
  cluster: SimulatedCluster,
  otherwise: string,
  checker: (member: Member) => Promise<void>,
): Promise<void> {
  let isDone = false
  void Promise.all(running(cluster).map(checker)).then(
    () => (isDone = true),
    (error: unknown) => fail(cluster, error),
  )
  if (!(await passes(cluster, LIFE_MS, () => isDone))) throw new Violation('life', otherwise)
}

/**
 * Every watching application reaches the end of the changes, and its copy of the keys equals that of the
 * nodes.
 */
async function demandCopies(cluster: SimulatedCluster): Promise<void> {
  if (!(await passes(cluster, LIFE_MS, () => cluster.watchers.every(({ isDone }) => isDone))))
    throw new Violation('life', 'not every watch comes to the end of the changes')
  let difference: string | undefined = 'no node was read'
  const compareCopies = async (): Promise<void> => {
    // Nodes still remove expired keys.
    difference = await differenceOfCopies(cluster).catch(String)
    if (difference !== undefined) cluster.simulation.after(PAUSE_MS, () => void compareCopies())
  }
  void compareCopies()
  if (!(await passes(cluster, LIFE_MS, () => difference === undefined)))
    throw new Violation('copies are the store', difference)
}

/** A fault that takes effect only during the repair starts again. */
function mendStarted(cluster: SimulatedCluster): void {
  for (const member of cluster.members)
    if (member.computer.process?.isPaused === true) member.computer.process.resume()
}

interface Asked {
  isServed: boolean
}

function ask(cluster: SimulatedCluster, member: Member, waiting: Map<Member, Asked>): void {
  if (member.node === undefined || member.isGone || waiting.has(member)) return
  const asked: Asked = { isServed: false }
  waiting.set(member, asked)
  const { node } = member
  const again = (): void => {
    if (waiting.get(member) === asked && !asked.isServed) waiting.delete(member)
  }
  // A node that is killed meanwhile does not respond; it is called again after its restart.
  cluster.simulation.after(3000, again)
  node.put(`life ${member.name}`, 1, { timeoutMs: 2000 }).then(
    () => {
      if (member.node === node) asked.isServed = true
    },
    () => cluster.simulation.after(PAUSE_MS, again),
  )
}

/** Each running node has responded to every call, at the latest by its deadline. */
export async function requireAnswers(cluster: SimulatedCluster): Promise<void> {
  const owed = (): number[] => {
    const all = [...cluster.calls]
    return all
      .filter(([, { member, process }]) => member.computer.process === process)
      .map(([number]) => number)
  }
  if (await passes(cluster, ANSWER_MS, () => owed().length === 0)) return
  const open = owed().map((number) => `${number} at ${cluster.calls.get(number)!.member.name}`)
  throw new Violation('every call is answered', open.join(', '))
}

async function agree(cluster: SimulatedCluster, top: number): Promise<boolean> {
  const statuses = await Promise.all(running(cluster).map(({ node }) => node!.status())).catch(() => [])
  const [first] = statuses
  return (
    first !== undefined &&
    statuses.every(({ stateHash, revision }) => {
      return (
        revision >= top &&
        stateHash.index === first.stateHash.index &&
        stateHash.hash === first.stateHash.hash
      )
    })
  )
}
