// A second reporter of `scripts/test.ts`, which makes the run fail whenever test-tally.ts counts a failure. It also says how a
// test process has died, because the other reporters say only "test failed".

import type { TestEvent } from 'node:test/reporters'
import { Tally } from './test-tally.ts'

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  const tally = new Tally()
  for await (const event of events) {
    tally.add(event)
    const { type, data } = event
    if (type === 'test:fail') {
      const { signal, exitCode } = data.details.error as { signal?: string | null; exitCode?: number | null }
      const end = signal ?? exitCode
      if (end !== undefined && end !== null) yield `the process of ${data.name} has ended with ${end}\n`
    } else if (type === 'test:summary' && data.file === undefined && tally.failed > 0) {
      process.exitCode = 1
      for (const failure of tally.silentFailures()) yield `✖ ${failure}\n`
      // The reporter `spec` has just printed "fail 0".
      if (data.counts.passed + data.counts.skipped === data.counts.tests)
        yield 'The run has failed, although no single test did.\n'
    }
  }
}
