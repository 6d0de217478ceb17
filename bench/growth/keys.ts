/** Growth by keys. Each size has a process and a heap of its own, so the sizes do not take turns. */
import { freemem } from 'node:os'
import { reportOf } from '../child.ts'
import type { Measured } from '../measure.ts'
import { compare } from '../ratios.ts'
import type { Suite } from '../suite.ts'
import type { KeysReport } from './keys-child.ts'

const SIZES = [1e4, 1e5, 1e6, 1e7]
const QUICK_SIZES = [1e3, 1e4]
/** With room for the log and for a snapshot in progress. */
const NEEDED_BYTES_PER_KEY = 800

export const growthByKeys: Suite = async ({ plan, quick }, say) => {
  const bySize: (readonly Measured[])[] = []
  const facts: Record<string, number> = {}
  for (const keys of quick ? QUICK_SIZES : SIZES) {
    const size = `${keys.toLocaleString('en-US')} keys`
    if (keys * NEEDED_BYTES_PER_KEY > freemem()) {
      say(`${size}: skipped, because this machine has too little free memory`)
      continue
    }
    say(size)
    const child = new URL('./keys-child.ts', import.meta.url)
    const report = await reportOf<KeysReport>(child, [String(keys), JSON.stringify(plan)])
    bySize.push(report.measured)
    facts[`${size}: loaded per second`] = report.loadedPerSecond
    facts[`${size}: process, MiB`] = report.residentMiB
  }
  const [smallest = [], ...larger] = bySize
  const comparisons = larger.flatMap((cases) =>
    cases.map(({ id }, at) => ({ id: `${id} / the fewest keys`, of: id, against: smallest[at]!.id })),
  )
  const measured = bySize.flat()
  return { measured, ratios: compare(measured, comparisons), facts }
}
