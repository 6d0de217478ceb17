/** What the benchmarks of locks and limits share. They use one node in memory, so that no disk hides a cost. */
import type { Case, Measured } from '../measure.ts'
import { compare, type Ratio } from '../ratios.ts'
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

/** The CPU time of one case in that of another, which is the inverse of their ratio in operations. */
export function costOf(id: string, measured: readonly Measured[], of: Case, against: Case): Ratio {
  const [ratio] = compare(measured, [{ id: `CPU time: ${id}`, of: against.id, against: of.id, by: 'cpu' }])
  return { ...ratio!, of: of.id, against: against.id, lowerIsBetter: true }
}
