/** Tells whether objects are freed. */
import assert from 'node:assert/strict'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

setFlagsFromString('--expose-gc')
/** The function that `--expose-gc` provides. */
export const gc = runInNewContext('gc') as NodeJS.GCFunction
// While a flag differs, V8 rejects the compile cache, and Node.js refills it with code that all other processes reject.
setFlagsFromString('--no-expose-gc')

/** Enough for chains of finalizers, and for sockets that are still closing. A collection is expensive, so there are few. */
const COLLECTIONS = 12

/** Collects garbage. The target of a `WeakRef` is kept until the end of the turn, so a new one begins first. */
export async function collect(pauseMs = 0): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, pauseMs))
  gc()
}

/** Resolves when the targets have been collected. Fails with the names of those that something still references. */
export async function untilFreed(targets: Readonly<Record<string, WeakRef<object>>>): Promise<void> {
  const kept = (): string[] => Object.keys(targets).filter((name) => targets[name]!.deref() !== undefined)
  assert.notDeepEqual(Object.keys(targets), [])
  for (let pass = 0; pass < COLLECTIONS && kept().length > 0; pass++) await collect(2 ** pass)
  assert.deepEqual(kept(), [], `still in memory: ${kept().join(', ')}`)
}
