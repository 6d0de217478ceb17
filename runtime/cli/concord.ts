#!/usr/bin/env node
// Entry file of the command. It must parse and run on any Node.js since 12, so that an old version prints a readable
// error and no syntax error: no static imports, no await, no newer syntax.

if (Number.parseInt(process.versions.node, 10) >= 26) {
  import('./main.ts')
    .then((cli) => cli.runProcess(process.argv.slice(2)))
    .then(
      (code) => {
        process.exitCode = code
      },
      (error: unknown) => {
        console.error(error)
        process.exitCode = 1
      },
    )
} else {
  console.error(`Concord needs Node.js 26 or later, and this is ${process.versions.node}.`)
  process.exitCode = 2
}
