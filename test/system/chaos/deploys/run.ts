/** Process 1 of the namespaces that namespaces.ts has created: plays the scenario, and judges it. Its argument is a JSON `Plan`. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Evidence } from './evidence.ts'
import { createNetwork } from './network.ts'
import { Platform } from './platform.ts'
import { type Plan, Scenario } from './scenario.ts'

/** A run in which one of these never happened proves nothing. */
const REQUIRED = ['sessions', 'grants', 'runs']

const plan = JSON.parse(process.argv[2]!) as Plan
const dns = await createNetwork()
const dir = mkdtempSync(join(tmpdir(), 'concord-deploys-'))
const evidence = new Evidence(dir, tell)
const scenario = new Scenario(plan, new Platform(dns, evidence, plan.seed), evidence, tell)
const interrupted = new Promise<'interrupted'>((resolve) => {
  if (process.connected) process.once('disconnect', () => resolve('interrupted'))
  else resolve('interrupted')
})
// The reader of the output may end before this process.
for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined)

const played = scenario.play().catch(({ message }: Error) => evidence.violation(message))
const isInterrupted = (await Promise.race([played, interrupted])) === 'interrupted'
await scenario.abort()
if (!isInterrupted) await evidence.judge()
const code = isInterrupted ? 2 : report()
if (code !== 1) rmSync(dir, { recursive: true, force: true })
process.exit(code)

/** The time of day finds the step in the logs of the pods. */
function tell(line: string): void {
  const seconds = (performance.now() / 1000).toFixed(1).padStart(6)
  if (!plan.isQuiet) console.log(`  ${seconds} s  ${new Date().toISOString().slice(11, 23)}  ${line}`)
}

/** Returns the exit code. */
function report(): number {
  const { violations, counts, timesMs } = evidence
  console.log(JSON.stringify(counts))
  printTimes('from the start until ready', timesMs.ready)
  printTimes('from SIGTERM until the end', timesMs.stop)
  printTimes('from SIGKILL until it is replaced, with its vote', timesMs.repair)
  for (const message of violations.slice(0, 10)) console.error(`VIOLATION (seed ${plan.seed}) ${message}`)
  const missing = REQUIRED.filter((what) => !counts[what])
  if (violations.length > 0)
    console.error(`${violations.length} violations; data and logs are kept in ${dir}`)
  else if (missing.length > 0) console.error(`this run does not count: it had no ${missing.join(', ')}`)
  else console.log('ok: nothing broke')
  return violations.length > 0 ? 1 : missing.length > 0 ? 2 : 0
}

function printTimes(what: string, timesMs: readonly number[]): void {
  const sorted = timesMs.map(Math.round).sort((a, b) => a - b)
  if (sorted.length > 0)
    console.log(
      `  ${what}: p50 ${sorted[sorted.length >> 1]} ms, worst ${sorted.at(-1)} ms of ${sorted.length}`,
    )
}
