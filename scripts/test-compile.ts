// Fills the compile cache (NODE_COMPILE_CACHE) with the files that stdin names, one on a line, and with what they import. A
// process that finds all its files there does not load the program that strips types, which costs it over 0.1 s of CPU time.

import { text } from 'node:stream/consumers'

for (const file of (await text(process.stdin)).split('\n')) {
  // An import of a missing name fails after all modules are compiled, and before any of them runs.
  const url = new URL(`../${file}`, import.meta.url)
  const source = `import ${JSON.stringify(url)}; import { missing } from 'node:os'`
  await import(`data:text/javascript,${encodeURIComponent(source)}`).catch(() => undefined)
}
