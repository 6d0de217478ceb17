/** What an overwrite of 1 KiB costs in a store with ten times the keys. Each size has a process of its own. */
import { freemem } from 'node:os'
import { reportOf } from '../child.ts'
import { absolute } from '../ratios.ts'
import { type Figures, resultOf } from '../single/rounds.ts'
import type { Suite } from '../suite.ts'

const SIZES = {
  full: { smallKeys: 100_000, largeKeys: 1_000_000, overwrites: 1_000_000 },
  quick: { smallKeys: 1000, largeKeys: 10_000, overwrites: 10_000 },
}
const NEEDED_MEMORY_BYTES = 3 * 2 ** 30

export const overwritesSuite: Suite = async ({ quick, plan }, say) => {
  if (process.platform !== 'linux' || (!quick && freemem() < NEEDED_MEMORY_BYTES)) {
    say('skipped, because this suite needs Linux and 3 GiB of free memory')
    return { measured: [], ratios: [] }
  }
  const { smallKeys, largeKeys, overwrites } = quick ? SIZES.quick : SIZES.full
  const child = new URL('../growth/overwrites-child.ts', import.meta.url)
  const measure = (keys: number): Promise<Figures> => reportOf(child, [String(keys), String(overwrites)])
  const rounds: [large: Figures, small: Figures][] = []
  while (rounds.length < plan.rounds) {
    say(`round ${rounds.length + 1} of ${plan.rounds}`)
    rounds.push([await measure(largeKeys), await measure(smallKeys)])
  }
  const result = resultOf('overwrite of 1 KiB', rounds, 'a tenth of the keys')
  const written = absolute(
    'overwrite of 1 KiB in the large store: bytes written for a byte',
    rounds.map(([large]) => large['bytes written for a byte']!),
  )
  return { ...result, ratios: [...result.ratios, written] }
}
