/**
 * The cost of a slow follower, of an application that blocks its event loop, and of idle unknown connections.
 */
import { readFile } from 'node:fs/promises'
import { type Socket, connect as dial } from 'node:net'
import { join } from 'node:path'
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { parseAddress } from '../../../../engine/helpers/address.ts'
import { Client } from '../clients.ts'
import { pause } from '../node-cluster.ts'
import { checkHistory } from '../checker/checker.ts'
import { Recorder } from '../recorder.ts'
import { readObservedHistories } from '../observed-changes.ts'
import { type MeasuredCluster, figuresOf, withCluster, round } from './measured-cluster.ts'
import type { Measured, Measurement } from './measure.ts'

// ------------------------------------------------------------------------------------ a slow follower

const MBIT_BYTES = 125_000
const WRITERS = 4
const VALUE = 'v'.repeat(1000)
/** Writes per second: more than the slow follower can receive. */
const RATE = 200

/** Commit latency at the leader with one follower behind 1 Mbit/s, compared with a fast one. */
export const follower: Measurement = (tries = 4) =>
  withCluster(async ({ cluster, ready, connect }): Promise<Measured> => {
    const { leader, others } = await ready()
    const victim = others[0]!
    const remote = await connect(leader)
    const fast: number[] = []
    const slowed: number[] = []
    await loaded(remote, 2000)
    for (let at = 0; at < tries; at++) {
      fast.push(...(await loaded(remote, 6000)))
      for (const other of cluster.founders.filter((name) => name !== victim)) {
        cluster.net.throttle(victim, other, MBIT_BYTES)
        cluster.net.throttle(other, victim, MBIT_BYTES)
      }
      slowed.push(...(await loaded(remote, 6000)))
      await cluster.net.heal()
      await ready()
    }
    const [without, beside] = [figuresOf(fast), figuresOf(slowed)]
    const ratio = round(beside.p99Ms / without.p99Ms)
    const failed = ratio < 1.5 ? [] : [`p99 ${ratio} times as long, less than 1.5 wanted`]
    return { result: { without, beside, ratio, leaderships: cluster.leaders.size }, failed }
  })

/** Writes at a fixed rate; returns the duration of each. */
async function loaded(remote: Remote, forMs: number): Promise<number[]> {
  const samples: number[] = []
  const untilMs = performance.now() + forMs
  const write = async (writer: number): Promise<void> => {
    for (let n = 0; performance.now() < untilMs; n++) {
      const beganMs = performance.now()
      await remote.put(`load-${writer}-${n % 50}`, VALUE)
      const tookMs = performance.now() - beganMs
      samples.push(tookMs)
      await pause(Math.max(0, (1000 * WRITERS) / RATE - tookMs))
    }
  }
  await Promise.all(Array.from({ length: WRITERS }, (_, writer) => write(writer)))
  return samples
}

// ------------------------------------------------------------------------ an application that is busy

/**
 * Blocked for 500 ms, there must be no election; for 2 s, at most one. No response may be wrong, and the
 * stalls must be reported.
 */
export const busy: Measurement = (tries = 10) =>
  withCluster(async ({ cluster, ready }): Promise<Measured> => {
    const recorder = new Recorder()
    const clients = Array.from({ length: 6 }, (_, at) => {
      const random = new Stream(at, 'busy')
      const targets = () => cluster.targets()
      return new Client({ name: `c${at}`, targets, random, recorder, isReader: at === 0 })
    })
    const running = clients.map((client) => client.run())
    const failed: string[] = []
    const elections = { 500: 0, 2000: 0 }
    const counts = { 500: 0, 2000: 0 }
    for (let at = 0; at < tries; at++) {
      for (const forMs of [500, 2000] as const) {
        const { leader, others } = await ready()
        const name = at % 3 === 2 ? others[0]! : leader
        const before = cluster.leaders.size
        const stallsBefore = await stallsOf(cluster, name)
        cluster.node(name).tell({ kind: 'block', forMs })
        await pause(forMs + 1500)
        await ready()
        const changes = cluster.leaders.size - before
        elections[forMs] += changes
        const most = forMs === 500 || name !== leader ? 0 : 1
        const who = name === leader ? 'the leader' : 'a follower'
        if (changes > most)
          failed.push(`${changes} elections after ${forMs} ms of ${who}, at most ${most} wanted`)
        if ((await stallsOf(cluster, name)) > stallsBefore) counts[forMs]++
      }
    }
    for (const client of clients) client.stop()
    await Promise.all(running)
    await Promise.all(clients.map((client) => client.close()))
    if (counts[500] < tries || counts[2000] < tries)
      failed.push(`stalls were counted ${counts[500]} and ${counts[2000]} times`)
    const logged = await loggedStalls(cluster)
    if (logged < 2 * tries) failed.push(`stalls were logged ${logged} times`)
    failed.push(...(await wrongAnswers(cluster, recorder)))
    return {
      result: { tries, elections, counted: counts, logged, operations: recorder.operations.length },
      failed,
    }
  })

const stallsOf = async (cluster: MeasuredCluster['cluster'], name: string): Promise<number> =>
  (await cluster.status(name)).stalls.count

async function loggedStalls(cluster: MeasuredCluster['cluster']): Promise<number> {
  let count = 0
  for (const { plan } of cluster.nodes.values()) {
    const text = await readFile(join(plan.records, `${plan.name}.log`), 'utf8')
    count += text.split('the event loop was blocked').length - 1
  }
  return count
}

async function wrongAnswers(
  cluster: MeasuredCluster['cluster'],
  { operations, problems }: Recorder,
): Promise<string[]> {
  const histories = []
  for (const { histories: files } of cluster.nodes.values()) {
    for (const { source, file } of files) histories.push(...(await readObservedHistories(source, file)))
  }
  const found = [...problems, ...checkHistory({ operations, histories, hashes: cluster.hashes })]
  return found.map(({ rule, message }) => `${rule}: ${message}`)
}

// ------------------------------------------------------------------------------------ idle strangers

const STRANGERS = 2000
/** A handshake must be complete within 5 s. */
const GONE_MS = 10_000

/** Two thousand silent connections to the leader's port for peers, while a killed follower returns. */
export const idle: Measurement = (tries = 2) =>
  withCluster(
    async ({ cluster, ready, connect }): Promise<Measured> => {
      const failed: string[] = []
      const goneMs: number[] = []
      const writes: number[] = []
      for (let at = 0; at < tries; at++) {
        const { leader, others } = await ready()
        const remote = await connect(others[0]!)
        const late = cluster.node(others[1]!)
        await late.kill()
        const before = cluster.leaders.size
        const { address } = cluster.node(leader).plan
        const beganMs = performance.now()
        const strangers = await strangersAt(address)
        const areThere = (): boolean => strangers.some((socket) => !socket.destroyed)
        const starting = late.start()
        while (areThere() && performance.now() < beganMs + GONE_MS) {
          const putMs = performance.now()
          await remote.put('meanwhile', at)
          writes.push(performance.now() - putMs)
          await pause(20)
        }
        if (areThere()) failed.push(`strangers were still connected after ${GONE_MS} ms`)
        goneMs.push(performance.now() - beganMs)
        for (const socket of strangers) socket.destroy()
        await starting
        await ready()
        const elections = cluster.leaders.size - before
        if (elections > 0) failed.push(`${elections} elections`)
      }
      return { result: { strangers: STRANGERS, gone: figuresOf(goneMs), writes: figuresOf(writes) }, failed }
    },
    { isDirect: true },
  )

/**
 * A hundred at a time: the kernel drops connections above its queue only on the side of the node, and the
 * client never learns it.
 */
async function strangersAt(address: string): Promise<readonly Socket[]> {
  const all: Socket[] = []
  while (all.length < STRANGERS) {
    all.push(...(await Promise.all(Array.from({ length: 100 }, () => stranger(address)))))
    await pause(20)
  }
  return all
}

function stranger(address: string): Promise<Socket> {
  const socket = dial(parseAddress(address)!)
  socket.on('error', () => undefined).resume()
  return new Promise((resolve) => {
    socket.once('connect', () => resolve(socket)).once('close', () => resolve(socket))
  })
}
