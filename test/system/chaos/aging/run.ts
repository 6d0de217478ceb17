/**
 * The aging run: each kind of store goes through equal rounds of a takeover, calls and visits, with an outage before every third.
 * Its figures are taken after each round, and none may grow. At the end, a flag that was set before the first round is undone.
 *
 * A figure has grown if its lowest value in the last third of the run exceeds its highest in the first third by more
 * than its tolerance (growth.ts). Any warning of Node.js fails the run too. The table `epochs` is left out, because it
 * has a row for each interruption of PostgreSQL.
 */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { inspect } from 'node:util'
import { type Figure, type Sample, trendsOf, warningsIn } from './growth.ts'
import { type AgingStore, Site, cpuMsOf } from './site.ts'
import { STORES } from './stores.ts'

/** In each round, the processes of a store share `calls`, and each of them has `visits`. */
const SIZES = {
  short: { rounds: 9, calls: 600, visits: 1 },
  full: { rounds: 27, calls: 12_360, visits: 12 },
}
const ROUNDS_PER_OUTAGE = 3

export interface AgingPlan {
  readonly isShort: boolean
  /** Names of `STORES`; undefined: all. */
  readonly stores: readonly string[] | undefined
  /** A built checkout that is tested instead of this one. */
  readonly from: string | undefined
  /** Whether the processes write heap snapshots after the first and the last third. */
  readonly hasHeapSnapshots: boolean
  readonly tell: (line: string) => void
}

/** Prints the trends, and resolves with the exit code. */
export async function runAging(plan: AgingPlan): Promise<number> {
  const names = plan.stores ?? Object.keys(STORES)
  const unknown = names.find((name) => !Object.hasOwn(STORES, name))
  if (unknown !== undefined)
    throw new RangeError(`--store ${unknown}: expected one of ${Object.keys(STORES).join(', ')}`)
  const { rounds, calls } = SIZES[plan.isShort ? 'short' : 'full']
  console.log(`aging: ${names.join(', ')}, each with ${rounds} rounds of ${calls} calls`)
  const dir = await mkdtemp(join(tmpdir(), 'concord-aging-'))
  const collector = createServer((request, response) => request.resume().once('end', () => response.end()))
  await once(collector.listen(0, '127.0.0.1'), 'listening')
  const root = plan.from ?? join(import.meta.dirname, '../../../..')
  const sitePlan = {
    entry: pathToFileURL(resolve(root, 'dist/runtime/index.js')).href,
    hasCache: existsSync(join(root, 'plugins/cache')),
    hasKeep: existsSync(join(root, 'plugins/event-stream/keep')),
    collectorUrl: `http://127.0.0.1:${(collector.address() as AddressInfo).port}`,
    isShort: plan.isShort,
  }
  const found = await Promise.all(
    names.map((name) => violationsOf(name, new Site(join(dir, name), sitePlan), plan)),
  )
  collector.close().closeAllConnections()
  const violations = found.flatMap((messages, at) => messages.map((message) => `${names[at]}: ${message}`))
  for (const message of violations) console.error(`VIOLATION ${message}`)
  if (violations.length > 0 || plan.hasHeapSnapshots) console.error(`data and logs are kept in ${dir}`)
  else await rm(dir, { recursive: true, force: true })
  if (violations.length === 0) console.log('ok: nothing grew')
  return violations.length === 0 ? 0 : 1
}

async function violationsOf(name: string, site: Site, plan: AgingPlan): Promise<string[]> {
  const violations: string[] = []
  try {
    const samples = await age(await STORES[name]!(site), site, {
      ...plan,
      tell: (line) => plan.tell(`${name} ${line}`),
    })
    console.log(`${name}: the highest of the first third, and the lowest of the last`)
    for (const { figure, first, last, allowed, hasGrown } of trendsOf(samples)) {
      const line = `${figure}: ${rounded(first)}, then ${rounded(last)} (at most ${rounded(allowed)})`
      console.log(`  ${hasGrown ? 'NO ' : 'yes'}  ${line}`)
      if (hasGrown) violations.push(line)
    }
  } catch (error) {
    violations.push(inspect(error))
  } finally {
    await site.close()
  }
  return [...violations, ...warningsIn(site.processes.map(({ output }) => output).join('\n'))]
}

async function age(
  store: AgingStore,
  site: Site,
  { isShort, hasHeapSnapshots, tell }: AgingPlan,
): Promise<Sample[]> {
  const { rounds, calls, visits } = SIZES[isShort ? 'short' : 'full']
  const { residents } = store
  const cpuMsOfOne = async (method: 'call' | 'visit', count: number): Promise<number> => {
    const all = () => Promise.all(residents.map((each) => each.ask(method, count)))
    return (await cpuMsOf(residents, all)) / (count * residents.length)
  }
  const samples: Sample[] = []
  await residents[0]!.ask('spoilFirstFlag')
  // One round before the first brings the data to its size.
  for (let round = -1; round < rounds; round++) {
    if (round % ROUNDS_PER_OUTAGE === 0) await store.outage()
    const takeoverCpuMs = await store.takeOver()
    const callCpuMs = await cpuMsOfOne('call', calls / residents.length)
    const visitCpuMs = await cpuMsOfOne('visit', visits)
    await residents[0]!.ask('backUp')
    const keys = await residents[0]!.ask('keys')
    // The collections are a large part of a short round, and only the first and the last third are compared.
    const isCompared = round >= 0 && Math.floor((3 * round) / rounds) !== 1
    const held =
      isCompared || !isShort ? sumOf(await Promise.all(residents.map((each) => each.ask('holdings')))) : {}
    const sample = { ...held, keys, ...(await store.stored()), callCpuMs, visitCpuMs, takeoverCpuMs }
    tell(
      `${round + 1}: ${Object.entries(sample)
        .map(([figure, value]) => `${figure} ${rounded(value)}`)
        .join(', ')}`,
    )
    if (round >= 0) samples.push(sample)
    if (hasHeapSnapshots && [rounds / 3, rounds].includes(round + 1))
      for (const each of residents)
        await each.ask('writeHeapSnapshot', join(site.dir, `${each.name}-${round + 1}.heapsnapshot`))
  }
  for (const each of residents.toReversed()) await each.ask('undoFirstFlag')
  return samples
}

function sumOf(samples: readonly Sample[]): Sample {
  const figures = Object.keys(samples[0]!) as Figure[]
  return Object.fromEntries(
    figures.map((figure) => [figure, samples.reduce((sum, each) => sum + each[figure]!, 0)]),
  )
}

const rounded = (value: number): number =>
  value < 100 ? Number(value.toPrecision(2 + Number(value >= 10))) : Math.round(value)
