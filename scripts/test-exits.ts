// A second reporter of `scripts/test.ts`. Of a test process that dies, the others say only "test failed".

import type { TestEvent } from 'node:test/reporters'

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const { type, data } of events) {
    if (type !== 'test:fail') continue
    const { signal, exitCode } = data.details.error as { signal?: string | null; exitCode?: number | null }
    const end = signal ?? exitCode
    if (end !== undefined && end !== null) yield `the process of ${data.name} has ended with ${end}\n`
  }
}
