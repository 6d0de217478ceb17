/**
 * One build in a comparison: `side.ts CHECKOUT GROUP`, over IPC. Sends the names of the group's cases, and then the figures of
 * a turn for each name that it receives. The benchmarks' imports of Concord resolve to `dist/` of the checkout.
 */
import { on } from 'node:events'
import { enableCompileCache, registerHooks } from 'node:module'
import { resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const [checkout, group] = process.argv.slice(2)
const BENCH = new URL('../', import.meta.url).href
const PRODUCT = /^(?:\.\.\/)+(?:dist\/)?((?:core|engine|runtime)\/.*)\.[jt]s$/

// A comparison starts dozens of these processes. The nodes that they start do not inherit the cache.
enableCompileCache(fileURLToPath(new URL('../../node_modules/.cache/bench', import.meta.url)))
registerHooks({
  resolve(specifier, context, next) {
    const path = context.parentURL?.startsWith(BENCH) ? PRODUCT.exec(specifier)?.[1] : undefined
    return next(
      path === undefined ? specifier : pathToFileURL(resolve(checkout!, `dist/${path}.js`)).href,
      context,
    )
  },
})

const { GROUPS } = await import('./groups.ts')
// The parent ends this process by a signal, upon which cleanup.ts removes the servers and directories.
const turns = await GROUPS[group!]!(new AsyncDisposableStack())
process.send!(Object.keys(turns))
for await (const [name] of on(process, 'message')) {
  const startMs = performance.now()
  const figures = await turns[name as string]!()
  // The elapsed time shows added waiting, which uses no CPU time.
  process.send!({ ...figures, 'time of a turn, ms': performance.now() - startMs })
}
