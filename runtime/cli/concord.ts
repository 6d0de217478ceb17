#!/usr/bin/env node
// Entry file of the command. It must parse and run on any Node.js since 12, so that an old version prints a readable
// error and no syntax error: no static imports, no await, no newer syntax.

const NODE_RANGE = '^22.18 || >=24'

const parts = process.versions.node.split('.').map(Number) as [number, number]
const supported = parts[0] >= 24 || (parts[0] === 22 && parts[1] >= 18)

if (supported) {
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
  console.error(`Concord needs Node.js ${NODE_RANGE}, and this is ${process.versions.node}.`)
  process.exitCode = 2
}
