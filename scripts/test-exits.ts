// A second reporter of `scripts/test.ts`. Of a test process that dies, the others say only "test failed". And Node.js 22
// exits with 0 after a suite has failed outside of its tests, as that of a file does which cannot be loaded.

import type { TestEvent } from 'node:test/reporters'

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  for await (const { type, data } of events) {
    if (type !== 'test:fail') continue
    if (data.todo === undefined) process.exitCode = 1
    const { signal, exitCode } = data.details.error as { signal?: string | null; exitCode?: number | null }
    const end = signal ?? exitCode
    if (end !== undefined && end !== null) yield `the process of ${data.name} has ended with ${end}\n`
  }
}
