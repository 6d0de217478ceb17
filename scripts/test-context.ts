// Loaded before each test file: saves a sixth of the CPU time of a test that makes many calls.
//
// node:test finds the test to which a `test`, a hook or an uncaught error belongs by following every promise with async
// hooks, up to its garbage collection. Here it gets the same answer from an AsyncLocalStorage, which costs next to nothing.
// That relies on how node:test uses `createHook` and `executionAsyncId` in Node.js 26, so other versions are left alone.

import asyncHooks, { AsyncLocalStorage, type AsyncResource, type HookCallbacks } from 'node:async_hooks'

// Not in the runner's own process, and not in the threads and processes of a test: see test-cpu-time.ts.
const isTestFile =
  process.env['NODE_TEST_CONTEXT'] !== undefined && process.env['CPU_TIMES_FILE'] !== undefined

if (isTestFile && process.versions.node.startsWith('26.')) {
  const { createHook, executionAsyncId } = asyncHooks
  const currentTest = new AsyncLocalStorage<number>()

  const follow = (test: AsyncResource, id: number): void => {
    const run = test.runInAsyncScope.bind(test)
    test.runInAsyncScope = (fn, self, ...args) => run(() => currentTest.run(id, () => fn.apply(self!, args)))
  }

  asyncHooks.executionAsyncId = () => currentTest.getStore() ?? 0
  asyncHooks.createHook = (hooks) => {
    const init: HookCallbacks['init'] = (id, type, triggerId, resource) => {
      if (type !== 'Test') return
      hooks.init!(id, type, triggerId, resource)
      follow(resource as AsyncResource, id)
    }
    return createHook({ init, trackPromises: false })
  }
  // It keeps the two functions that it finds when it is loaded.
  process.getBuiltinModule('node:test')
  Object.assign(asyncHooks, { createHook, executionAsyncId })
}
