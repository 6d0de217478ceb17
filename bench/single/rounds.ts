/** Rounds in which Concord and a peer take turns, and their ratios. Unlike measure.ts, a round has several figures. */
import type { Ratio } from '../ratios.ts'
import { spread } from '../spread.ts'
import type { SuiteResult } from '../suite.ts'
import { usedBy, writesBy } from './usage.ts'

/** By name and unit, such as `latency, µs`. Less is better. */
export type Figures = Readonly<Record<string, number>>

/** The figures of Concord and of its peer, for each round. */
export type Rounds = readonly (readonly [ours: Figures, theirs: Figures])[]

export interface Caller {
  /** Throws if the result is wrong. */
  readonly call: (number: number) => Promise<void>
  /** The servers. */
  readonly pids: readonly number[]
}

export interface Counts {
  /** Calls that are not measured: a new process needs thousands to reach its speed. */
  readonly warm: number
  readonly calls: number
  readonly rounds: number
}

/** Compares Concord, the first of the pair, with Redis. */
export async function oneAtATime(
  what: string,
  pair: readonly [Caller, Caller],
  counts: Counts,
): Promise<SuiteResult> {
  return resultOf(what, only(await takeTurns(pair, counts), ['latency, µs', 'CPU time, µs', 'wake-ups']))
}

export function only(rounds: Rounds, names: readonly string[]): Rounds {
  const some = (all: Figures): Figures => Object.fromEntries(names.map((name) => [name, all[name]!]))
  return rounds.map(([ours, theirs]) => [some(ours), some(theirs)])
}

/**
 * One caller on each side. CPU time and wake-ups are those of all threads, of the caller and the servers; the writing system
 * calls are the servers'.
 */
export async function takeTurns(pair: readonly [Caller, Caller], counts: Counts): Promise<Rounds> {
  const made = [0, 0]
  const run = async (side: number, calls: number): Promise<Figures> => {
    const { call, pids } = pair[side]!
    const latencies: number[] = []
    const [writes, servers, own] = [writesBy(pids), usedBy(pids), process.resourceUsage()]
    while (latencies.length < calls) {
      const fromMs = performance.now()
      await call(made[side]!++)
      latencies.push((performance.now() - fromMs) * 1000)
    }
    const [ownNow, serversNow] = [process.resourceUsage(), usedBy(pids)]
    const ownMicros = ownNow.userCPUTime + ownNow.systemCPUTime - own.userCPUTime - own.systemCPUTime
    const ownWakeups = ownNow.voluntaryContextSwitches - own.voluntaryContextSwitches
    return {
      'latency, µs': spread(latencies).median,
      'CPU time, µs': (ownMicros + serversNow.cpuMicros - servers.cpuMicros) / calls,
      'wake-ups': (ownWakeups + serversNow.wakeups - servers.wakeups) / calls,
      'writing system calls': (writesBy(pids) - writes) / calls,
    }
  }
  await Promise.all([run(0, counts.warm), run(1, counts.warm)])
  const rounds: [Figures, Figures][] = []
  for (let round = 0; round < counts.rounds; round++) {
    const first = await run(round % 2, counts.calls)
    const second = await run(1 - (round % 2), counts.calls)
    rounds.push(round % 2 === 0 ? [first, second] : [second, first])
  }
  return rounds
}

/** For each figure the medians of both sides, and the ratio `WHAT: NAME / PEER`. */
export function resultOf(what: string, rounds: Rounds, peer = 'Redis'): SuiteResult {
  const facts: Record<string, number> = {}
  const ratios = Object.keys(rounds[0]![0]).map((name): Ratio => {
    const [of, against] = [`${what}: ${name}`, `${peer}: ${what}: ${name}`]
    facts[of] = spread(rounds.map(([ours]) => ours[name]!)).median
    facts[against] = spread(rounds.map(([, theirs]) => theirs[name]!)).median
    const { median: ratio, low, high } = spread(rounds.map(([ours, theirs]) => ours[name]! / theirs[name]!))
    return {
      id: `${what}: ${name.split(',')[0]} / ${peer}`,
      of,
      against,
      ratio,
      low,
      high,
      lowerIsBetter: true,
    }
  })
  return { measured: [], ratios, facts }
}
