/** How long no write succeeds when the leader is killed, is cut off, or transfers leadership. */
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { pause, soon } from '../node-cluster.ts'
import { figuresOf, withCluster, untilAcknowledged } from './measured-cluster.ts'
import type { Measured, Measurement } from './measure.ts'

/** SIGKILL of the leader with the default timeouts: the time until the next acknowledged write. */
export const failover: Measurement = (tries = 50) =>
  withCluster(
    async ({ cluster, ready, connect, names }): Promise<Measured> => {
      const remotes = new Map(
        await Promise.all(names.map(async (name) => [name, await connect(name)] as const)),
      )
      const samples: number[] = []
      for (let at = 0; at < tries; at++) {
        const { leader, others } = await ready()
        // At a random time between two heartbeats.
        await pause(100 + 50 * Math.random())
        const killed = cluster.node(leader).kill()
        samples.push(
          await untilAcknowledged(
            others.map((name) => remotes.get(name)!),
            `kill-${at}`,
          ),
        )
        await killed
        await cluster.node(leader).start()
      }
      const figures = figuresOf(samples)
      const failed = [
        ...(figures.p50Ms < 200 ? [] : [`p50 ${figures.p50Ms} ms, under 200 wanted`]),
        ...(figures.worstMs < 500 ? [] : [`worst ${figures.worstMs} ms, under 500 wanted`]),
      ]
      return { result: { ...figures }, failed }
    },
    { isDirect: true },
  )

/** All messages of the leader are dropped, without a reset of its connections. */
export const partition: Measurement = (tries = 20) =>
  withCluster(async ({ cluster, ready, connect, names }): Promise<Measured> => {
    const remotes = new Map(
      await Promise.all(names.map(async (name) => [name, await connect(name)] as const)),
    )
    const samples: number[] = []
    const failed: string[] = []
    for (let at = 0; at < tries; at++) {
      const { leader, others } = await ready()
      await pause(100 + 50 * Math.random())
      for (const other of others) {
        cluster.net.silence(leader, other)
        cluster.net.silence(other, leader)
      }
      const lonely = remotes.get(leader)!.put('alone', at, { timeoutMs: 3000 })
      const isAcknowledged = lonely.then(
        () => true,
        () => false,
      )
      samples.push(
        await untilAcknowledged(
          others.map((name) => remotes.get(name)!),
          `cut-${at}`,
        ),
      )
      if (await isAcknowledged) failed.push(`the lonely leader acknowledged a write in try ${at}`)
      await cluster.net.heal()
    }
    const figures = figuresOf(samples)
    if (!(figures.worstMs < 2000)) failed.push(`worst ${figures.worstMs} ms, under 2000 wanted`)
    return { result: { ...figures }, failed }
  })

/**
 * A requested transfer while a client writes: the duration of the call, and the longest gap between two
 * responses.
 */
export const transfer: Measurement = (tries = 50) =>
  withCluster(
    async ({ ready, connect, names }): Promise<Measured> => {
      const calls: number[] = []
      const gaps: number[] = []
      const writers = await Promise.all(names.map(connect))
      const administrator = await Promise.all(names.map(connect))
      for (let at = 0; at < tries; at++) {
        const { leader, others } = await ready()
        const heir = others[at % others.length]!
        const stream = writing(writers[names.indexOf(heir)]!)
        await soon(() => stream.count() > 5, 10_000)
        const beganMs = performance.now()
        await administrator[names.indexOf(leader)]!.cluster.transferLeadership(heir)
        calls.push(performance.now() - beganMs)
        const seen = stream.count()
        await soon(() => stream.count() > seen + 5, 10_000)
        gaps.push(await stream.end())
      }
      const call = figuresOf(calls)
      const gap = figuresOf(gaps)
      const failed = gap.p50Ms < 50 ? [] : [`p50 of the gap ${gap.p50Ms} ms, under 50 wanted`]
      return { result: { tries, call, gap }, failed }
    },
    { isDirect: true },
  )

/** Writes one after another; returns the longest time between two acknowledged writes. */
function writing(remote: Remote): {
  count(): number
  end(): Promise<number>
} {
  let isEnded = false
  let count = 0
  let worstMs = 0
  const run = async (): Promise<void> => {
    let lastMs = performance.now()
    while (!isEnded) {
      const isDone = await remote.put('stream', count, { timeoutMs: 5000 }).then(
        () => true,
        () => false,
      )
      if (!isDone) continue
      const nowMs = performance.now()
      worstMs = Math.max(worstMs, nowMs - lastMs)
      lastMs = nowMs
      count++
    }
  }
  const running = run()
  return {
    count: () => count,
    end: async () => {
      isEnded = true
      await running
      return worstMs
    },
  }
}
