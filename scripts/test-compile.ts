// Fills the compile cache (NODE_COMPILE_CACHE) with the tests and what they import. A process that finds all its files there
// does not load the program that strips types, which costs each of several hundred processes over 0.1 s of CPU time.

import { globSync } from 'node:fs'
import { pathToFileURL } from 'node:url'

for (const file of globSync(`${import.meta.dirname}/../test/**/*.ts`)) {
  // An import of a missing name fails after all modules are compiled, and before any of them runs.
  const source = `import ${JSON.stringify(pathToFileURL(file))}; import { missing } from 'node:os'`
  await import(`data:text/javascript,${encodeURIComponent(source)}`).catch(() => undefined)
}
