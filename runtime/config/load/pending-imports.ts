/** Tells whether the code that runs now was started by the import of a config: see import-config-code.ts. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { outside } from '../../system/system-ports.ts'

/** The URLs whose unfinished imports have led to the code that runs now. */
export const pendingImports = new AsyncLocalStorage<ReadonlySet<string>>()

/** Like `outside`, but keeps `pendingImports`. For the functions that may load a config. */
export function outsideWithImports<Result>(run: () => Result): Result {
  const urls = pendingImports.getStore()
  return outside(() => (urls === undefined ? run() : pendingImports.run(urls, run)))
}
