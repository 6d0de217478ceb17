import type { TestContext } from 'node:test'

/**
 * Errors get no stack trace until the test ends. In a loop that provokes thousands of errors, recording the stacks takes
 * most of the time. A failed assertion still has its message, and the report names the test.
 */
export function omitStacks(t: TestContext): void {
  const { stackTraceLimit } = Error
  Error.stackTraceLimit = 0
  t.after(() => void (Error.stackTraceLimit = stackTraceLimit))
}
