/**
 * No request holds up another: puts, gets, a lock and a watch run beside each built-in operation, on the same store object
 * and on other keys. To run one test: `--test-name-pattern='beside deleteWhere$'`.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { operations } from './operations.ts'
import { medianAlone, runBeside } from './traffic.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'

holdTimeDuringRealWork()

/** The median put beside an operation, as a multiple of the median put alone. */
const MAX_SLOWDOWN = 2

for (const operation of operations) {
  test(`neighbours are not held up beside ${operation.title}`, async () => {
    const lines: string[] = []
    let hasFailed = false
    for (const { load, besideMs, failures } of await runBeside(operation)) {
      const aloneMs = await medianAlone(operation, load)
      const problems = besideMs <= MAX_SLOWDOWN * aloneMs ? failures : ['too slow', ...failures]
      hasFailed ||= problems.length > 0
      const condition = `${load.perSecond} calls/s${load.hasSilentMember ? ', one member silent' : ''}`
      const medians = `median put ${besideMs.toFixed(1)} ms, alone ${aloneMs.toFixed(1)} ms`
      lines.push(`${condition}: ${[medians, ...problems].join('; ')}`)
    }
    assert.ok(!hasFailed, [`beside ${operation.title}`, ...lines].join('\n'))
  })
}
