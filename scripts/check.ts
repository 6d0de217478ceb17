// `npm run check`: checks a change, and ends with a summary of what passed, what failed and what has not run.
//   npm run check                the quick tests of the change (check/change.ts finds it), and all static checks
//   npm run check -- REF         the change is what differs from REF; with HEAD, only what is not committed
//   npm run check -- --slow      adds the change's slow tests, its tests with system programs, and those of the package
//   npm run check -- --tests     leaves out the types, lint, format and knip; this is `npm run test:changed`
//   npm run check -- --quick     runs only the quick tests of the change
//   npm run check -- --watch     the same as --quick, and then the quick tests of each file that is saved
//
// The exit code is 0 only if every planned step has passed, and the plan has no gap. It is 2 if there is nothing to check.

import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { type Change, findChange } from './check/change.ts'
import { type Scope, planFor } from './check/plan.ts'
import { runPlan } from './check/run.ts'
import { savedFiles } from './check/saved-files.ts'
import { summarize } from './check/summary.ts'

const USAGE = 'usage: npm run check -- [--slow | --quick] [--tests] [--watch] [REF]'

const root = fileURLToPath(new URL('..', import.meta.url))

function readRequest(): { change: Change; scope: Scope; isWatching: boolean } {
  const flag = { type: 'boolean' } as const
  const { values, positionals } = parseArgs({
    options: { tests: flag, quick: flag, watch: flag, slow: flag },
    allowPositionals: true,
  })
  if (positionals.length > 1) throw new Error(`REF: found ${positionals.join(' ')}, expected one commit`)
  const isWatching = values.watch === true
  const isQuick = values.quick === true || (isWatching && values.slow !== true)
  const wideDepth = values.slow === true ? 'slow' : 'default'
  const scope: Scope = { depth: isQuick ? 'quick' : wideDepth, isTestsOnly: isQuick || values.tests === true }
  return { change: findChange(root, positionals[0]), scope, isWatching }
}

/** Resolves to the exit code. */
async function check({ description, files, warning }: Change, scope: Scope): Promise<number> {
  const size = `${files.length} changed ${files.length === 1 ? 'file' : 'files'}`
  const compared = `Compared: ${description} (${size}).${warning === undefined ? '' : `\n${warning}`}`
  console.log(compared)
  if (files.length === 0) {
    console.log('Nothing differs, so nothing was checked. Name an earlier commit: npm run check -- HEAD~1')
    return 2
  }
  const plan = planFor(root, files, scope)
  const { text, exitCode } = summarize(plan, await runPlan(root, plan))
  console.log(`\n== summary\n${compared}\n${text}`)
  return exitCode
}

let request: ReturnType<typeof readRequest>
try {
  request = readRequest()
} catch (error) {
  console.error(`${(error as Error).message}\n${USAGE}`)
  process.exit(2)
}
const nextSaved = request.isWatching ? savedFiles(root) : undefined
process.exitCode = await check(request.change, request.scope)
if (nextSaved !== undefined) {
  for (;;) {
    console.log('\nWaiting for changes.\n')
    const files = await nextSaved()
    process.exitCode = await check({ description: 'the files that were just saved', files }, request.scope)
  }
}
