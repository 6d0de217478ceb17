/**
 * A request of Express with a session, a rate limit and a cached page, beside connect-redis and rate-limit-redis. The HTTP client
 * is in this process, whose CPU time does not count. Needs Linux, for the figures of /proc.
 *
 * Each setup has its own processes, which run `dist/`. Redis is behind a Unix socket, with plain ioredis and no
 * password. In the rows "with a token", the application's calls carry a token that has only grants for the three
 * prefixes in use.
 */
import { skipped } from '../peers/peer.ts'
import { concordSite, redisSite, type Site } from '../requests/sites.ts'
import { build } from '../single/nodes.ts'
import { type Figures, resultOf } from '../single/rounds.ts'
import { usedBy } from '../single/usage.ts'
import { spread } from '../spread.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

const USERS = 256
const RATE = 'requests per second'
/** The requests of a round, and the rounds that warm up. Many connections come first, because they warm up sooner. */
const LOADS = [
  { title: '32 connections', connections: 32, requests: 1200, warmRounds: 9 },
  { title: '1 connection', connections: 1, requests: 300, warmRounds: 7 },
] as const

export const requestsSuite: Suite = async ({ plan, quick }, say) => {
  if (process.platform !== 'linux') {
    skipped('the suite requests', 'it needs Linux')
    return merge([])
  }
  say('building')
  build()
  await using stack = new AsyncDisposableStack()
  const redis = await redisSite(stack)
  if (redis === undefined) return merge([])
  const ours: Site[] = []
  for (const size of [1, 3] as const)
    for (const hasToken of [false, true]) ours.push(await concordSite(stack, size, hasToken))
  const sites = [redis, ...ours]
  for (const { visitors } of sites) await visitors.logIn(quick ? 4 : USERS)

  const results: SuiteResult[] = []
  for (const { title, connections, requests, warmRounds } of LOADS) {
    say(title)
    const [warm, measured] = quick ? [0, 1] : [warmRounds, 2 * plan.rounds - 1]
    const rounds: Map<Site, Figures>[] = []
    for (let round = 0; round < warm + measured; round++) {
      const figures = new Map<Site, Figures>()
      for (const at of sites.keys()) {
        const site = sites[(at + round) % sites.length]!
        figures.set(site, await turn(site, connections, quick ? 128 : requests))
      }
      if (round >= warm) rounds.push(figures)
    }
    for (const site of ours)
      results.push(
        resultOf(
          `${site.name}, ${title}`,
          rounds.map((figures) => [figures.get(site)!, figures.get(redis)!]),
        ),
      )
  }
  const result = merge(results)
  return {
    ...result,
    ratios: result.ratios.map((each) => ({ ...each, lowerIsBetter: !each.of.endsWith(RATE) })),
  }
}

async function turn(site: Site, connections: number, requests: number): Promise<Figures> {
  const [before, fromMs] = [usedBy(site.pids), performance.now()]
  const latencies = await site.visitors.visit(connections, requests)
  const [toMs, after] = [performance.now(), usedBy(site.pids)]
  await site.checkRole?.()
  return {
    [RATE]: (1000 * requests) / (toMs - fromMs),
    'latency, µs': spread(latencies).median,
    'CPU time, µs': (after.cpuMicros - before.cpuMicros) / requests,
  }
}
