/**
 * Runs one fault after another, sometimes together with a second one of another kind, with a short pause
 * between them. Counts the faults, and those that had an effect.
 */
import type { Stream } from '../../../runtime/testing/prng.ts'
import { type NodeCluster, pause } from './node-cluster.ts'
import type { End, Fault } from './faults/fault.ts'
import { deck } from './faults/faults.ts'

export interface Tally {
  begun: number
  effective: number
}

export interface Schedule {
  readonly faults: readonly Fault[]
  readonly random: Stream
  /** No fault begins after this time, on the monotonic clock. */
  readonly untilMs: number
  readonly tell: (line: string) => void
}

const SECOND_CHANCE = 0.25
/** The maximum share of the run for a single fault. */
const SHARE = 1 / 8

export async function runFaults(
  cluster: NodeCluster,
  schedule: Schedule,
): Promise<ReadonlyMap<string, Tally>> {
  const { random, untilMs } = schedule
  const longestMs = (untilMs - performance.now()) * SHARE
  const short = schedule.faults.filter(({ lastsMs: [least] }) => least < longestMs)
  const faults = short.length > 0 ? short : schedule.faults
  const tallies = new Map(faults.map(({ name }): [string, Tally] => [name, { begun: 0, effective: 0 }]))
  const drawn = deck(faults, random)
  while (performance.now() < untilMs) {
    const first = drawn.next().value
    const running = [await begun(cluster, schedule, first, tallies)]
    const second = random.pick(faults)
    if (random.chance(SECOND_CHANCE) && mayMeet(first, second)) {
      running.push(await begun(cluster, schedule, second, tallies))
    }
    const [least, most] = first.lastsMs
    await pause(random.scaled(least, Math.max(least, Math.min(most, longestMs))))
    for (const end of running) await end()
    await pause(random.scaled(200, 1500))
  }
  return tallies
}

/** A membership change while a node is lost may leave too few members. */
const mayMeet = (a: Fault, b: Fault): boolean =>
  (a.kind === 'network' && b.kind !== 'network' && b.kind !== 'cluster') ||
  (b.kind === 'network' && a.kind !== 'network' && a.kind !== 'cluster') ||
  a.name === 'clock' ||
  b.name === 'clock'

async function begun(
  cluster: NodeCluster,
  { random, tell }: Schedule,
  fault: Fault,
  tallies: Map<string, Tally>,
): Promise<() => Promise<void>> {
  const tally = tallies.get(fault.name)!
  tally.begun++
  const startMs = performance.now()
  const end: End = await attempt(fault.begin(cluster, random), async () => false, fault, tell)
  return async () => {
    const hadEffect = await attempt(end(), false, fault, tell)
    if (hadEffect) tally.effective++
    tell(`${fault.name}, ${Math.round(performance.now() - startMs)} ms${hadEffect ? '' : ', without effect'}`)
  }
}

/** The cluster may have changed since the fault was chosen; an error then ends the fault, not the run. */
async function attempt<R>(
  work: Promise<R>,
  otherwise: R,
  fault: Fault,
  tell: (line: string) => void,
): Promise<R> {
  try {
    return await work
  } catch (error) {
    tell(`${fault.name}: ${(error as Error).message}`)
    return otherwise
  }
}
