/** A turn is a fixed number of calls, so two turns that are compared do the same work. */
import { processMicros } from './cpu.ts'
import { type Case, together } from './measure.ts'
import type { Figures, Rounds } from './single/rounds.ts'
import { usedBy } from './single/usage.ts'

export type Turn = () => Promise<Figures>

export interface TurnCounts {
  readonly warm: number
  readonly measured: number
}

export const CPU = 'CPU time, µs'

/** The CPU time of a call, by default in this process and the servers. */
export function turnOf(
  each: Pick<Case, 'callers' | 'caller' | 'cpuMicros'>,
  calls: number,
  servers: readonly number[] = [],
): Turn {
  const { cpuMicros = () => usedBy(servers).cpuMicros + processMicros() } = each
  let at = 0
  return async () => {
    const end = at + calls
    const next = (): number => (at < end ? at++ : -1)
    const before = await cpuMicros()
    await together(each, () => ({ next }))
    return { [CPU]: ((await cpuMicros()) - before) / calls }
  }
}

/** Warms both sides at once. Then they take turns, and each goes first in every second round. */
export async function alternate(ours: Turn, theirs: Turn, counts: TurnCounts): Promise<Rounds> {
  for (let turn = 0; turn < counts.warm; turn++) await Promise.all([ours(), theirs()])
  const rounds: [Figures, Figures][] = []
  while (rounds.length < counts.measured) {
    const first = rounds.length % 2 === 0 ? undefined : await theirs()
    rounds.push([await ours(), first ?? (await theirs())])
  }
  return rounds
}
