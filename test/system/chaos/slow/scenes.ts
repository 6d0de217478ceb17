/**
 * The scenes of `npm run chaos -- slow`. Each slows something down, and says which members must still serve their load.
 * run.ts then ends the slowness, and makes the checks that apply to every scene.
 *
 * A scene must be fair: the steady load needs at most a third of the capacity of a link between two such members.
 */
import assert from 'node:assert/strict'
import type { Config } from '../../../../runtime/index.ts'
import { pause, soon } from '../node-cluster.ts'
import { readObservedHistories } from '../observed-changes.ts'
import type { Stage } from './stage.ts'

const KIB = 1024
const LARGE_VALUES = 3
const LARGE_VALUE_BYTES = 1_000_000
/** How long the members get to replace a leader, with the default timers. */
const ELECTION_MS = 5000

export interface Scene {
  readonly name: string
  /**
   * Whether the gate plays it. Such a scene gets long timeouts (see run.ts). It must wait for conditions, and judge
   * only what a busy machine cannot change.
   */
  readonly isInGate?: true
  /** Changes to the steady load of each member. */
  readonly load?: Partial<Stage['load']>
  readonly raft?: Config['raft']
  readonly slowsDisks?: true
  play(stage: Stage): Promise<void>
}

export const SCENES: readonly Scene[] = [
  {
    name: 'large-value',
    isInGate: true,
    play: (stage) => putLargeValues(stage, stage.leader),
  },
  {
    name: 'large-forwarded-value',
    play: (stage) => putLargeValues(stage, stage.follower),
  },
  {
    name: 'lost-packets',
    isInGate: true,
    load: { valueBytes: 20 * KIB, putsPerSecond: 10 },
    async play(stage) {
      const { cluster, leader, followers } = stage
      // Heartbeats still fit into a packet, but entries do not.
      for (const name of followers) cluster.net.limitPackets(leader, name, 1400)
      const hasSuccessor = (): boolean => followers.includes([...cluster.leaders.values()].at(-1)?.name ?? '')
      const isReplaced = await soon(hasSuccessor, 60_000)
      if (!isReplaced) return stage.report('progress', leader, 'it still leads, although no entry arrives')
      await stage.expectService(followers, 60)
      await stage.expectProgress(followers, 5)
    },
  },
  {
    name: 'narrow-follower',
    isInGate: true,
    // The load is ten times what the follower's links carry.
    load: { valueBytes: 4 * KIB },
    async play(stage) {
      const { follower, majority } = stage
      const samples = stage.samplesOf(follower)
      stage.narrow([follower], 0.2)
      const isLagging = await soon(() => !samples.at(-1)!.isReady, 60_000)
      if (!isLagging) return stage.report('honesty', follower, 'it stays ready while it falls behind')
      await stage.expectProgress(majority, 5)
      // By now the follower is far behind, even if it first became unready for another reason.
      const earlierSamples = samples.length
      await stage.expectProgress(majority, 5)
      if (samples.slice(earlierSamples).some(({ isReady }) => isReady))
        stage.report('honesty', follower, 'it became ready again while it fell further behind')
    },
  },
  {
    name: 'narrow-links',
    async play(stage) {
      stage.narrow(stage.members, 1)
      await stage.expectProgress(stage.members, 15)
    },
  },
  {
    name: 'narrow-leader',
    load: { valueBytes: 2 * KIB },
    async play(stage) {
      // No progress is expected: a leader whose entries do arrive, however late, need not step down.
      stage.narrow([stage.leader], 0.2)
      await pause(20_000)
    },
  },
  {
    name: 'distance',
    // The timers that the runbook recommends for such round trips.
    raft: { heartbeatMs: 200, leaseMs: 600, electionTimeoutMs: 3000 },
    async play(stage) {
      stage.delayAllLinks(300)
      await stage.expectProgress(stage.members, 15)
    },
  },
  {
    name: 'busy-follower',
    // The scene writes over twice the memory that a member may gain.
    load: { valueBytes: 80 * KIB },
    async play(stage) {
      stage.keepBusy([stage.follower], 200)
      await stage.expectProgress(stage.majority, 30)
    },
  },
  {
    name: 'busy-leader',
    load: { valueBytes: 32 * KIB },
    async play(stage) {
      stage.keepBusy([stage.leader], 100)
      await stage.expectProgress(stage.members, 20)
    },
  },
  {
    name: 'busy-members',
    load: { valueBytes: 16 * KIB },
    async play(stage) {
      stage.keepBusy(stage.members, 100)
      await stage.expectProgress(stage.members, 20)
    },
  },
  {
    name: 'snapshot',
    load: { valueBytes: 2 * KIB },
    async play(stage) {
      const { cluster, leader, follower } = stage
      const node = cluster.node(follower)
      await node.kill()
      // 8 MiB are more than the leader keeps in its log.
      for (let at = 0; at < 32; at++) assert.ifError(await stage.put(leader, `missed/${at}`, 256 * KIB))
      await (await cluster.remote(leader)).cluster.snapshot({ timeoutMs: 60_000 })
      // The links need about 10 s for the snapshot and for the writes that arrive meanwhile.
      stage.narrow([follower], 8)
      await node.start()
      stage.startLoad(follower)
      await Promise.all([stage.expectService([follower], 30), stage.expectProgress(stage.majority, 10)])
      await stage.expectProgress(stage.members, 5)

      const { source, file } = node.histories.at(-1)!
      const [history] = await readObservedHistories(source, file)
      if (history!.changes.some(({ key }) => key === 'missed/0'))
        stage.report('scene', follower, 'it has caught up without a snapshot')
    },
  },
  {
    name: 'burst',
    async play(stage) {
      // The links need about 13 s for the burst, so its puts may fail, and so may the calls behind it.
      stage.narrow(stage.members, 4)
      const keys = Array.from({ length: 100 }, (_, at) => `burst/${at}`)
      await Promise.all(keys.map((key) => stage.put(stage.leader, key, 60 * KIB)))
      await stage.expectService(stage.members, 20)
      await stage.expectProgress(stage.members, 5)
    },
  },
  {
    name: 'stalls',
    async play(stage) {
      const { cluster, leader, followers } = stage
      const stallRepeatedly = async (): Promise<void> => {
        for (let round = 0; round < 5; round++) {
          for (const name of followers) {
            cluster.net.silence(leader, name)
            cluster.net.silence(name, leader)
          }
          await pause(2500)
          await cluster.net.heal()
          await pause(2500)
        }
      }
      const expectProgress = pause(ELECTION_MS).then(() => stage.expectProgress(followers, 15))
      await Promise.all([stallRepeatedly(), expectProgress])
    },
  },
  {
    name: 'one-way',
    async play(stage) {
      // The followers still get heartbeats, but the leader gets no answers.
      for (const name of stage.followers) stage.cluster.net.silence(name, stage.leader)
      await pause(ELECTION_MS)
      await stage.expectProgress(stage.followers, 15)
    },
  },
  {
    name: 'slow-disk',
    slowsDisks: true,
    async play(stage) {
      const disk = stage.cluster.node(stage.leader).plan.lever!
      disk.set('slow')
      await stage.expectProgress(stage.members, 15)
      if (disk.count.slowed === 0) stage.report('scene', stage.leader, 'none of its writes was slowed')
    },
  },
]

export function scenesNamed(names: readonly string[]): Scene[] {
  return names.map((name) => {
    const scene = SCENES.find((candidate) => candidate.name === name)
    if (scene === undefined) throw new RangeError(`--scene ${name}: there is no such scene; see --help`)
    return scene
  })
}

/**
 * Puts large values, one after the other, over links on which each takes 0.8 s. Many heartbeats overtake the value in
 * that time, and must not make the leader send it again. Copies show in the bytes that the links carry, however fast
 * the machine is.
 */
async function putLargeValues(stage: Stage, writer: string): Promise<void> {
  const { net } = stage.cluster
  stage.narrow(stage.members, 10)
  const bytesBefore = net.counts.passedBytes
  const putInTurn = async (): Promise<void> => {
    for (let at = 0; at < LARGE_VALUES; at++) {
      const error = await stage.put(writer, `large/${at}`, LARGE_VALUE_BYTES)
      if (error !== undefined) return stage.report('progress', writer, `a large put failed: ${error.message}`)
    }
  }
  await Promise.all([putInTurn(), stage.expectProgress(stage.members, 6)])

  // A value goes to both followers. If a follower writes it, it first goes to the leader.
  const neededBytes = LARGE_VALUES * LARGE_VALUE_BYTES * (writer === stage.leader ? 2 : 3)
  const carriedBytes = net.counts.passedBytes - bytesBefore
  // The margin covers the steady load, heartbeats, and values that a new leader has to send again.
  if (carriedBytes > 2 * neededBytes)
    stage.report(
      'traffic',
      writer,
      `the links carried ${carriedBytes} bytes, and its values need ${neededBytes}`,
    )
}
