/**
 * The leader is paused for a while, another node becomes leader and writes, and the old one continues with
 * requests waiting for it: its responses to linearizable reads must not be stale. Several clusters run at the
 * same time, because most of it is waiting.
 */
import type { Remote } from '../../../../runtime/client/remote-store.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { pause, soon } from '../node-cluster.ts'
import { type MeasuredCluster, withCluster } from './measured-cluster.ts'
import type { Measured, Measurement } from './measure.ts'

const CLUSTERS = 3
const READERS = 6
/** Each order of magnitude has the same probability. */
const PAUSE_MS = [200, 30_000] as const

interface Count {
  /** Reads that the leader answered, and those after it had been replaced during its pause. */
  reads: number
  readonly stale: string[]
  deposed: number
  tries: number
}

export const pauses: Measurement = async (tries = 200): Promise<Measured> => {
  const count: Count = { reads: 0, stale: [], deposed: 0, tries: 0 }
  const work = Array.from({ length: CLUSTERS }, (_, cluster) =>
    withCluster(async (lab) => {
      const random = new Stream(cluster, 'pauses')
      while (count.tries < tries) {
        count.tries++
        await onePause(lab, random, count)
      }
    }),
  )
  await Promise.all(work)
  const { reads, stale, deposed } = count
  const failed = [
    ...stale.slice(0, 5),
    ...(deposed > 0 || tries < 5 ? [] : ['no leader was ever deposed in its sleep: nothing was proven']),
  ]
  return { result: { tries: count.tries, deposed, reads, stale: stale.length }, failed }
}

async function onePause(
  { cluster, ready, connect }: MeasuredCluster,
  random: Stream,
  count: Count,
): Promise<void> {
  const { leader, others } = await ready()
  const term = (await cluster.status(leader)).term
  const known = { acknowledged: 0 }
  let isEnded = false
  const [writer, reader] = [await connect(random.pick(others)), await connect(leader)]
  const key = `seq-${count.tries}`
  const write = async (): Promise<void> => {
    for (let n = 1; !isEnded; n++) {
      // An unacknowledged write may still be applied, and never exceeds the next one.
      await writer.put(key, n, { timeoutMs: 3000 }).then(
        () => (known.acknowledged = n),
        () => undefined,
      )
    }
  }
  const read = async (at: number): Promise<void> => {
    while (!isEnded) {
      const level = at % 2 === 0 ? 'leader' : 'strong'
      const least = known.acknowledged
      const seen = await readOnce(reader, key, level)
      if (seen === undefined) continue
      count.reads++
      if (seen < least) count.stale.push(`${level} read of ${key}: ${seen}, after ${least} was acknowledged`)
    }
  }
  const running = [write(), ...Array.from({ length: READERS }, (_, at) => read(at))]
  await soon(() => known.acknowledged > 3, 10_000)
  cluster.node(leader).pause()
  await pause(random.scaled(...PAUSE_MS))
  cluster.node(leader).resume()
  await pause(300)
  await ready()
  isEnded = true
  await Promise.all(running)
  if ((await cluster.status(others[0]!)).term > term) count.deposed++
  await Promise.all([writer.close(), reader.close()])
}

/**
 * Undefined without a response. There is a short delay between two reads, so that one reader does not use all
 * capacity.
 */
async function readOnce(
  remote: Remote,
  key: string,
  level: 'leader' | 'strong',
): Promise<number | undefined> {
  await pause(2)
  try {
    return (await remote.get<number>(key, { consistency: level, timeoutMs: 40_000 })) ?? 0
  } catch {
    return undefined
  }
}
