/**
 * A member that returns with less data than it had is not refused as an older copy of itself when there is a
 * valid reason: a power loss with a relaxed fsync, a snapshot from the leader, a compacted log, an empty
 * disk; under any leader.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { Stream } from '../../../runtime/testing/prng.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { seeds } from '../../support/seeds.ts'

const NAMES = ['n1', 'n2', 'n3']

/** By its own word and that of the leader: a change of members is over then. */
async function isVoter(cluster: TestCluster, name: string): Promise<boolean> {
  const { node, members, leader, unsafe } = await cluster.node(name).db.status()
  const [only, ...others] = members.filter((member) => member.name === name)
  const votes = others.length === 0 && only?.id === node.id && only.role === 'voter'
  return votes && leader !== null && !unsafe.some((line) => line.includes('in doubt'))
}

/**
 * Members go down one after another, each in a random way, while the others write, and have to become voters
 * again.
 */
async function history(fsync: 'always' | 'interval' | 'never', seed: number): Promise<string[]> {
  const refusals: string[] = []
  const write = (line: string): void => void (line.includes('REGRESSED') && refusals.push(line))
  const cluster = await testCluster({
    seed,
    config: {
      storage: { fsync },
      log: { logger: pino({ level: 'warn' }, { write }) },
      snapshot: { logBytes: 1024 * 1024, keepBytes: 0 },
    },
  })
  const chance = new Stream(seed, 'history')
  const pick = (count: number): number => chance.below(count)
  const put = async (at: string, count: number): Promise<void> => {
    for (let n = 0; n < count; n++) {
      // One that meets the loss of the leader may fail: what counts here is what was acknowledged.
      await cluster
        .node(at)
        .db.put(`k${n % 7}`, 'x'.repeat(1 + pick(60_000)))
        .catch(() => undefined)
    }
  }
  for (let step = 0; step < 8; step++) {
    const name = NAMES[pick(3)]!
    const [other] = NAMES.filter((each) => each !== name)
    await put(name, 1 + pick(20))
    const way = pick(4)
    if (way === 0) await cluster.stop(name)
    else cluster.crash(name, { power: way > 1 })
    if (pick(2) === 0) await put(other!, pick(60))
    if (pick(8) === 0) await cluster.replace(name)
    else await cluster.start(name)
    await cluster.until(() => isVoter(cluster, name))
  }
  await cluster.close()
  return refusals
}

for (const fsync of ['always', 'interval', 'never'] as const) {
  test(`H44: with fsync ${fsync} a member that is behind for a valid reason is admitted`, async () => {
    for (const seed of seeds(2)) assert.deepEqual(await history(fsync, seed), [], `seed ${seed}`)
  })
}
