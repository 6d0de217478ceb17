/** What the benchmarks of locks and limits share. They use one node in memory, so that no disk hides a cost. */
import type { Case, Measured } from '../measure.ts'
import { compare, cpuTime, type Ratio } from '../ratios.ts'
import { type OpenStore, openStore } from '../stores.ts'

export const openCoordination = (): Promise<OpenStore> =>
  openStore('memory', { plugins: { coordination: true } })

export const caseOf = (name: string, callers: number, call: (n: number) => Promise<unknown>): Case => ({
  id: `${name}, ${callers} callers, memory`,
  callers,
  conditions: { durable: 'memory', valueBytes: 8 },
  async caller(work) {
    for (let n = work.next(); n >= 0; n = work.next()) await call(n)
  },
})

/** The CPU time of one case in that of another. */
export const costOf = (id: string, measured: readonly Measured[], of: Case, against: Case): Ratio =>
  compare(measured, [cpuTime(id, of.id, against.id)])[0]!
