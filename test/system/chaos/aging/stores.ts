/** The kinds of store in the aging run, each with its takeover and its outage. */
import { rmSync } from 'node:fs'
import type { Config } from '../../../../runtime/index.ts'
import { freePorts } from '../../../support/ports.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { poll } from '../poll.ts'
import type { ApplicationProcess } from './application-process.ts'
import { type AgingStore, type Site, cpuMsOf, moveIn } from './site.ts'

/** Of a process that is then killed. */
const VISITOR_CALLS = 100

export const STORES: Readonly<Record<string, (site: Site) => Promise<AgingStore>>> = {
  shared,
  cluster,
  postgres,
}

/** Two processes own the node in turn. In an outage a third one becomes the owner, and is killed. */
async function shared(site: Site): Promise<AgingStore> {
  const config = { ...(await site.config('shared', 'info')), shared: true }
  const residents = [site.spawn('a'), site.spawn('b')]
  const configOf = (application: ApplicationProcess): Config =>
    application === residents[0] ? { ...config, log: { level: 'fatal' } } : config
  for (const each of residents) await moveIn(each, configOf(each))

  /** The successor must be the process that has opened the store last. */
  async function handOver(successor?: ApplicationProcess): Promise<number> {
    const [owner, other] = (await residents[0]!.ask('isOwner')) ? residents : residents.toReversed()
    const next = successor ?? other!
    const cpuMs = await cpuMsOf([next], () => owner!.ask('close').then(() => next.ask('write')))
    await moveIn(owner!, configOf(owner!))
    return cpuMs
  }

  return {
    residents,
    takeOver: () => handOver(),
    async outage() {
      const visitor = site.spawn('visitor')
      await moveIn(visitor, config)
      await handOver(visitor)
      await visitor.ask('call', VISITOR_CALLS)
      await visitor.kill()
      for (const each of residents) await each.ask('write')
    },
    stored: async () => site.files(),
  }
}

/**
 * The node of `b` runs throughout. The process `c` replaces its node by a new member with an empty directory in each round. In an
 * outage `a` is paused until a further member has taken its place; it then rejoins, and that member is killed.
 */
async function cluster(site: Site): Promise<AgingStore> {
  const address = async (): Promise<string> => `127.0.0.1:${(await freePorts(1))[0]}`
  const [a, b, c] = [site.spawn('a'), site.spawn('b'), site.spawn('c')]
  const steady = { a: await address(), b: await address() }
  let joined = 0
  let third = 'n0'
  const founders = { ...steady, [third]: await address() }

  async function start(application: ApplicationProcess, id: string): Promise<number> {
    const members: Record<string, string> = id in founders ? founders : { ...steady, [id]: await address() }
    const section = {
      name: 'aging',
      secret: 'a secret of some length',
      members,
      listen: members[id],
      voters: 3,
    }
    const config = await site.config(id, application === a ? 'fatal' : 'info')
    return moveIn(application, { ...config, node: { id }, cluster: section })
  }

  await Promise.all([start(a, 'a'), start(b, 'b'), start(c, third)])
  return {
    residents: [a, b, c],
    async takeOver() {
      await c.ask('close')
      rmSync(site.dataOf(third), { recursive: true })
      third = `n${++joined}`
      const cpuMs = await start(c, third)
      await b.ask('awaitVoters', ['a', 'b', third])
      return cpuMs
    },
    async outage() {
      const [visitor, id] = [site.spawn('visitor'), `n${++joined}`]
      const restarts = await a.ask('restarts')
      await start(visitor, id)
      a.setPaused(true)
      await b.ask('awaitVoters', [id, 'b', third])
      a.setPaused(false)
      await visitor.ask('call', VISITOR_CALLS)
      await poll('a has restarted', async () => (await a.ask('restarts')) > restarts)
      await a.ask('write')
      await visitor.kill()
      rmSync(site.dataOf(id), { recursive: true })
      await b.ask('awaitVoters', ['a', 'b', third])
    },
    stored: async () => site.files(),
  }
}

/**
 * The store of `a` stays open, and `b` opens it again in each round. In an outage a third process is killed, and a standby that
 * lacks the last writes replaces the server, so that both nodes start again.
 */
async function postgres(site: Site): Promise<AgingStore> {
  let server = await startPostgres({ settings: { fsync: 'off', shared_buffers: '16MB' } })
  const first = server
  const proxy = await startProxy(server)
  site.cleanups.push(
    () => proxy.close(),
    () => first.close(),
  )
  const configOf = async (name: string): Promise<Config> => ({
    ...(await site.config(name, name === 'a' ? 'fatal' : 'info')),
    node: { id: name },
    storage: { postgres: { url: proxy.url, timeoutMs: 60_000 } },
  })
  const residents = [site.spawn('a'), site.spawn('b')] as const
  const [a, b] = residents
  const configOfB = await configOf('b')
  const configOfA = await configOf('a')
  await Promise.all([moveIn(a, configOfA), moveIn(b, configOfB)])

  /** The sum of an expression over Concord's tables, in which `name` is the name of one. */
  async function sum(expression: string, condition: string): Promise<number> {
    const tables = `select 'concord.' || tablename as name from pg_tables where schemaname = 'concord' and ${condition}`
    const [row] = await server.query<{ sum: string }>(`select sum(${expression}) from (${tables}) tables`)
    return Number(row!.sum)
  }
  const rows = `(xpath('//count/text()', query_to_xml('select count(*) from ' || name, false, true, '')))[1]::text::int`

  /** The lease of a killed writer, or a reader's pin, stops compaction for 30 s: in a short run, that is several rounds. */
  async function holdsEnded(): Promise<void> {
    const held = `select from concord.snapshots where state <> 'abandoned' and held_until > clock_timestamp()`
    await poll('no snapshot is held', async () => (await server.query(held)).length === 0, 120_000)
  }

  return {
    residents,
    takeOver: () =>
      b
        .ask('close')
        .then(holdsEnded)
        .then(() => moveIn(b, configOfB)),
    async outage() {
      const visitor = site.spawn('visitor')
      await moveIn(visitor, await configOf('visitor'))
      await visitor.ask('call', VISITOR_CALLS)
      await visitor.kill()
      rmSync(site.dataOf('visitor'), { recursive: true })

      const standby = await server.standby()
      await standby.stopReplication()
      const restarts = await Promise.all(residents.map((each) => each.ask('restarts')))
      for (const each of residents) await each.ask('write')
      await server.discard()
      await standby.promote()
      proxy.retarget((server = standby))
      for (const [at, each] of residents.entries()) {
        await poll(`${each.name} has restarted`, async () => (await each.ask('restarts')) > restarts[at]!)
        await each.ask('write')
      }
    },
    stored: async () => ({
      ...site.files(),
      diskBytes: site.files().diskBytes + (await sum('pg_total_relation_size(name::regclass)', 'true')),
      logRows: await sum(rows, "tablename in ('log', 'changes')"),
      // The table `epochs` keeps one row for each interruption of the server, by which processes tell lost writes from compacted ones.
      otherRows: await sum(rows, "tablename not in ('log', 'changes', 'epochs')"),
    }),
  }
}
