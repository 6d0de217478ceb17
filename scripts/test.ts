// Runs the suite of `npm test`, or the named part of it:
// `npm test -- --test-name-pattern=lease test/raft/scripts.test.ts`.
//   --slow        the files named `*.slow.test.ts` instead of the others
//   --platform    only tests that may differ on another version of Node.js
//   --all-times   the CPU time of every process, not only of the costliest
//
// Several hundred processes of one run load the same sources. They share the compile cache of Node.js (sources
// without types, compiled) in a directory of the run, which halves the CPU time of a process that opens a node. Four
// files run at a time, even on two cores, because many wait for timers or the disk; slow files, which start processes
// of their own, run two at a time. All files of a folder run in one process if their tests do not affect each other
// (test-files.ts).

import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join, relative } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { type TestProcess, testProcesses } from './test-files.ts'

const OWN_OPTIONS = ['--slow', '--platform', '--all-times']
/** Ends a test that hangs. Node.js 22 applies it to each process, later versions to each test. */
const TIMEOUT_MS = 240_000
const TABLE_ROWS = 12

/** A line that test-cpu-time.ts writes. */
interface ProcessTime {
  readonly file: string
  readonly cpuSeconds: number
  readonly seconds: number
}

const root = fileURLToPath(new URL('..', import.meta.url))
const own = mkdtempSync(join(tmpdir(), 'concord-suite-'))
const timesFile = join(own, 'times.jsonl')
const { NODE_DISABLE_COMPILE_CACHE: _, ...environment } = process.env

const given = process.argv.slice(2)
const named = given.filter((one) => !one.startsWith('-'))
const options = given.filter((one) => one.startsWith('-') && !OWN_OPTIONS.includes(one))
const slow = given.includes('--slow')

/** The file to run: the test file itself, or a new one that imports all test files of the folder. */
function entryOf({ name, files }: TestProcess): string {
  if (name === files[0]) return name
  const path = join(own, `${basename(name)}.test.mjs`)
  const imports = files.map((file) => `import ${JSON.stringify(pathToFileURL(join(root, file)))}\n`)
  writeFileSync(path, imports.join(''))
  return path
}

function printTimes(): void {
  const times = readFileSync(timesFile, 'utf8')
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as ProcessTime)
    .sort((a, b) => b.cpuSeconds - a.cpuSeconds)
  const column = (seconds: number): string => seconds.toFixed(1).padStart(9)
  console.log('\n    CPU s elapsed s')
  for (const { file, cpuSeconds, seconds } of given.includes('--all-times')
    ? times
    : times.slice(0, TABLE_ROWS)) {
    const name = file.endsWith('.test.mjs') ? `test/${basename(file, '.test.mjs')}/` : relative(root, file)
    console.log(`${column(cpuSeconds)} ${column(seconds)}  ${name}`)
  }
  const total = times.reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0)
  console.log(`${column(total)} ${column(process.uptime())}  total of ${times.length}`)
}

const entries =
  named.length > 0
    ? named
    : testProcesses(root, { slow, platform: given.includes('--platform') }).map(entryOf)
writeFileSync(timesFile, '')

const suite = spawn(
  process.execPath,
  [
    '--test',
    '--test-reporter=spec',
    `--test-concurrency=${slow ? 2 : 4}`,
    `--test-timeout=${TIMEOUT_MS}`,
    `--import=${new URL('use-built-validators.ts', import.meta.url).href}`,
    `--import=${new URL('test-cpu-time.ts', import.meta.url).href}`,
    ...options,
    // Without a file, the runner would look for tests by itself.
    ...(entries.length > 0 ? entries : ['test/*.none']),
  ],
  {
    cwd: root,
    env: { ...environment, NODE_COMPILE_CACHE: join(own, 'compiled'), CPU_TIMES_FILE: timesFile },
    stdio: 'inherit',
  },
)
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => suite.kill(signal))
suite.on('close', (code) => {
  printTimes()
  rmSync(own, { recursive: true, force: true })
  process.exitCode = code ?? 1
})
