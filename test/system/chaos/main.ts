/** `npm run chaos`: real processes under faults, with their clients' histories checked. `USAGE` describes the options. */
import { rmSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { MissingHistory, PREVIOUS_BUILD, buildOf } from '../../../scripts/previous-build.ts'
import { runAging } from './aging/run.ts'
import { runCombined } from './combined/run.ts'
import { runDeploys } from './deploys/namespaces.ts'
import { type Episode, runEpisode } from './episode.ts'
import { FAULTS, faultsNamed } from './faults/faults.ts'
import { MEASUREMENTS } from './measure/measurements.ts'
import { failOverAtEveryBoundary } from './postgres/boundaries.ts'
import { runPostgresEpisode } from './postgres/episode.ts'
import { POSTGRES_FAULTS, postgresFaultsNamed } from './postgres/faults.ts'
import { runScenes } from './slow/run.ts'
import { SCENES, scenesNamed } from './slow/scenes.ts'

const EPISODE_SECONDS = 240

const namesOf = (faults: readonly { readonly name: string }[]): string =>
  faults.map(({ name }) => name).join(', ')

const USAGE = `npm run chaos                   a cluster under faults, in episodes of ${EPISODE_SECONDS} s with a new cluster and the next seed
npm run chaos -- aging          a million calls on shared, a cluster and PostgreSQL, in which nothing may grow, on dist/
npm run chaos -- combined       all plugins at once
npm run chaos -- deploys        an Express application with autopilot is deployed, scaled and killed, on dist/
npm run chaos -- postgres       the log in PostgreSQL; each episode has every fault once
npm run chaos -- slow           scenes in which a link, an event loop or a disk is slow
npm run chaos -- upgrade        combined with --from the previous build, ${PREVIOUS_BUILD}; and both builds side by side
npm run chaos -- MEASUREMENT    prints one line of JSON: ${Object.keys(MEASUREMENTS).join(', ')}

--minutes N     default 1
--seed S        determines the operations and the order of the faults, but not the timing: repeat a failed seed
                several times, and analyse the recorded histories
--nodes 3|5     of the cluster; default 3
--fault NAME    only this fault; can be repeated
--weak          all reads are eventual, and the run succeeds if stale ones are detected
--burst N       combined: puts in a burst; default 2000
--required      upgrade: fails without the git history, or if both builds have the same version
--from DIR      combined: begins in the version that is built in DIR, and upgrades member by member
                deploys: begins with three fixed members of that version, and upgrades them before the deploys
                aging: tests that version instead of this one
--short         aging: 16,200 calls
                combined: four of five bursts have a tenth of the puts
                slow: only the scenes of the gate, whose result does not depend on the machine's speed
--scene NAME    slow: only this scene; can be repeated
--store NAME    aging: only shared, cluster or postgres; can be repeated
--heap          aging: keeps heap snapshots from the ends of the first and the last third
--instances N   deploys: how many run between two deploys, 3 to 9; default 6
--replace N     deploys: at least this many instances are replaced in order; default 100
--kills N       deploys: how many are killed and replaced afterwards; default 30
--partitions N  deploys: how often one is cut off until it is removed, which takes over a minute; default 1
--postgres      combined: with the log in PostgreSQL, and faults of processes only
--tries N       of a measurement
--quiet         does not print each fault

Faults of the cluster: ${namesOf(FAULTS)}.
disk-full needs root, fsync-error and fsync-slow need gcc; without them these faults are skipped and reported.

Faults with postgres: ${namesOf(POSTGRES_FAULTS)}, boundaries.
boundaries fails over before each distinct statement. It runs once, before the episodes and their minutes.

Scenes of slow: ${namesOf(SCENES)}.
slow-disk needs gcc; without it the scene is skipped and reported.

Exit code 1: a rule was violated or a limit exceeded; the seed and the directory with the records are printed.
Exit code 2: the faults had too little effect, so the run proves nothing; or deploys may not create its namespaces.`

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    minutes: { type: 'string', default: '1' },
    seed: { type: 'string', default: String(Date.now() % 1_000_000) },
    nodes: { type: 'string', default: '3' },
    fault: { type: 'string', multiple: true },
    burst: { type: 'string', default: '2000' },
    from: { type: 'string' },
    required: { type: 'boolean', default: false },
    short: { type: 'boolean', default: false },
    scene: { type: 'string', multiple: true },
    store: { type: 'string', multiple: true },
    heap: { type: 'boolean', default: false },
    instances: { type: 'string', default: '6' },
    replace: { type: 'string', default: '100' },
    kills: { type: 'string', default: '30' },
    partitions: { type: 'string', default: '1' },
    postgres: { type: 'boolean', default: false },
    tries: { type: 'string' },
    weak: { type: 'boolean', default: false },
    quiet: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})

const [what] = positionals
if (values.help) console.log(USAGE)
else if (what === undefined) process.exitCode = await chaos()
else if (what === 'aging') process.exitCode = await aging()
else if (what === 'combined') process.exitCode = await combined(values.from)
else if (what === 'upgrade') process.exitCode = await upgrade()
else if (what === 'deploys') process.exitCode = await deploys()
else if (what === 'postgres') process.exitCode = await postgres()
else if (what === 'slow') process.exitCode = await slow()
else process.exitCode = await measure(what)

function teller(): (line: string) => void {
  const beganMs = performance.now()
  return (line) => {
    if (!values.quiet)
      console.log(`  ${((performance.now() - beganMs) / 1000).toFixed(1).padStart(6)} s  ${line}`)
  }
}

function aging(): Promise<number> {
  const { short, store, from, heap } = values
  return runAging({ isShort: short, stores: store, from, hasHeapSnapshots: heap, tell: teller() })
}

function slow(): Promise<number> {
  if (values.scene !== undefined) return runScenes(scenesNamed(values.scene), teller())
  return runScenes(values.short ? SCENES.filter(({ isInGate }) => isInGate) : SCENES, teller())
}

async function upgrade(): Promise<number> {
  let from: string
  try {
    from = values.from ?? buildOf()
  } catch (error) {
    if (!(error instanceof MissingHistory)) throw error
    console.log(`the rolling upgrade cannot run: ${error.message}`)
    return values.required ? 2 : 0
  }
  const [earlier, current] = await (await import('./mixed-versions.ts')).checkVersions(from)
  if (earlier === current) {
    console.log(`both builds have the version ${current}: set a new one before a release`)
    if (values.required) return 2
  } else console.log(`ok: the commands, the console and the metrics tell ${current} from ${earlier}`)
  await (await import('./mixed-shared.ts')).checkShared(from)
  await (await import('./mixed-socket-io.ts')).checkSocketIo(from)
  await (await import('./mixed-cache.ts')).checkCache(from)
  await (await import('./mixed-history.ts')).checkKeptVersions(from)
  console.log(
    `ok: shared processes, clients, Socket.IO servers, caches and histories of ${values.from ?? PREVIOUS_BUILD} and of this build work together`,
  )
  return combined(from)
}

async function combined(from: string | undefined): Promise<number> {
  console.log(`combined workload: ${values.minutes} minutes, seed ${values.seed}`)
  const plan = {
    seed: number('seed'),
    seconds: number('minutes') * 60,
    burstKeys: number('burst'),
    isShort: values.short,
    from,
    isOnPostgres: values.postgres,
    tell: teller(),
  }
  const { violations, counts, missing, dir } = await runCombined(plan)
  console.log(JSON.stringify(counts))
  for (const message of violations.slice(0, 10)) console.error(`VIOLATION (seed ${plan.seed}) ${message}`)
  if (violations.length > 0)
    console.error(`${violations.length} violations; data and logs are kept in ${dir}`)
  else if (missing.length > 0) console.error(`this run does not count: it had no ${missing.join(', ')}`)
  else console.log('ok: nothing broke')
  return violations.length > 0 ? 1 : missing.length > 0 ? 2 : 0
}

function deploys(): Promise<number> {
  const instances = number('instances')
  if (!Number.isInteger(instances) || instances < 3 || instances > 9)
    throw new RangeError(`--instances ${values.instances}: expected an integer from 3 to 9`)
  console.log(`deploys: ${instances} instances, seed ${values.seed}`)
  return runDeploys({
    seed: number('seed'),
    instances,
    replace: number('replace'),
    kills: number('kills'),
    partitions: number('partitions'),
    from: values.from,
    isQuiet: values.quiet,
  })
}

async function measure(name: string): Promise<number> {
  const run = MEASUREMENTS[name]
  if (run === undefined) {
    throw new RangeError(
      `${name}: there is no such measurement; there are ${Object.keys(MEASUREMENTS).join(', ')}`,
    )
  }
  const { result, failed } = await run(values.tries === undefined ? undefined : number('tries'))
  console.log(JSON.stringify({ measurement: name, ...result, failed }))
  for (const why of failed) console.error(`FAILED ${name}: ${why}`)
  return failed.length === 0 ? 0 : 1
}

async function chaos(): Promise<number> {
  const faults = values.fault === undefined ? FAULTS : faultsNamed(values.fault)
  const seconds = number('minutes') * 60
  const nodes = number('nodes')
  const episodes = Math.max(1, Math.round(seconds / EPISODE_SECONDS))
  console.log(`chaos: ${values.minutes} minutes, seed ${values.seed}, ${nodes} nodes, ${episodes} episodes`)
  for (let at = 0; at < episodes; at++) {
    const seed = number('seed') + at
    const episode = await runEpisode({
      seed,
      nodes,
      seconds: seconds / episodes,
      faults,
      isWeak: values.weak,
      tell: teller(),
    })
    if (values.weak) return rejected(episode)
    report(seed, episode)
    if (episode.problems.length > 0) return 1
    if (!episode.counts) return 2
  }
  console.log(`ok: ${episodes} ${episodes === 1 ? 'episode' : 'episodes'}, nothing broke`)
  return 0
}

async function postgres(): Promise<number> {
  const names = values.fault?.filter((name) => name !== 'boundaries')
  const faults = names === undefined ? POSTGRES_FAULTS : postgresFaultsNamed(names)
  console.log(`chaos on PostgreSQL: ${values.minutes} minutes, seed ${values.seed}`)
  let seed = number('seed')
  if (values.fault?.includes('boundaries') ?? !values.weak)
    console.log(JSON.stringify({ seed, boundaries: await failOverAtEveryBoundary(seed, teller()) }))
  const endMs = performance.now() + number('minutes') * 60_000
  while (faults.length > 0) {
    const episode = await runPostgresEpisode({ seed, faults, isWeak: values.weak, tell: teller() })
    if (values.weak) return rejected(episode)
    console.log(JSON.stringify({ seed, ...episode.facts }))
    reportProblems(seed++, episode)
    if (episode.problems.length > 0) return 1
    if (performance.now() >= endMs) break
  }
  console.log('ok: nothing broke')
  return 0
}

/** Reads without guarantees were stale, and nothing else was wrong. */
function rejected({ problems, dir }: Pick<Episode, 'problems' | 'dir'>): number {
  const rules = new Set(problems.map(({ rule }) => rule))
  if (dir !== undefined) rmSync(dir, { recursive: true, force: true })
  const isRight = rules.size === 1 && rules.has('real time')
  console.log(`${isRight ? 'ok' : 'FAILED'}: eventual reads break: ${[...rules].join(', ') || 'nothing'}`)
  return isRight ? 0 : 1
}

function report(seed: number, { facts, tallies, measures, problems, counts, dir }: Episode): void {
  console.log(JSON.stringify({ seed, nodes: values.nodes, ...facts }))
  const faults = [...tallies].filter(([, { begun }]) => begun > 0)
  console.log(
    `  faults: ${faults.map(([name, { begun, effective }]) => `${name} ${effective}/${begun}`).join(', ')}`,
  )
  for (const { name, value, least, most } of measures) {
    const bound = least === undefined ? `at most ${most}` : `at least ${least}`
    const isWithin = value >= (least ?? -Infinity) && value <= (most ?? Infinity)
    console.log(`  ${isWithin ? 'yes' : 'NO '}  ${name}: ${value} (${bound})`)
  }
  reportProblems(seed, { problems, dir })
  if (problems.length === 0 && !counts) console.error(`seed ${seed} did not bite: this run does not count`)
}

function reportProblems(seed: number, { problems, dir }: Pick<Episode, 'problems' | 'dir'>): void {
  for (const { rule, message, evidence } of problems.slice(0, 10)) {
    console.error(
      `VIOLATION (seed ${seed}) ${rule}: ${message}\n  ${JSON.stringify(evidence).slice(0, 2000)}`,
    )
  }
  if (problems.length > 0) console.error(`${problems.length} problems; all records are kept in ${dir}`)
}

function number(name: keyof typeof values): number {
  const value = Number(values[name])
  if (!Number.isFinite(value) || value < 0)
    throw new RangeError(`--${name} ${String(values[name])}: not a number`)
  return value
}
