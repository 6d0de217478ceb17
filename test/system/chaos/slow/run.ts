/**
 * `npm run chaos -- slow`: plays each scene on a new cluster of three real processes. After the scene it ends the
 * slowness, and checks recovery, memory, honesty and the acknowledged writes of every member.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { compileShim } from '../disk-shim.ts'
import { endWithProcess } from '../episode.ts'
import type { Problem } from '../history.ts'
import { NodeCluster } from '../node-cluster.ts'
import { SMALL_LIMITS, checkHonesty, checkMemory, checkWrites } from './checks.ts'
import type { Scene } from './scenes.ts'
import { Stage } from './stage.ts'

const STEADY_LOAD = { putsPerSecond: 20, valueBytes: 200, keys: 10 }

/** Concord's default timers, which a machine meets only if it has CPU time to spare. */
const USUAL_LIMITS = { timeoutMs: 5000, graceMs: 10_000, recoverySeconds: 15, raft: {} }
/** So long that a busy machine neither starts an election nor lets a call time out. */
const GATE_LIMITS = {
  timeoutMs: 20_000,
  graceMs: 30_000,
  recoverySeconds: 60,
  raft: { electionTimeoutMs: 3000 },
}

const limitsOf = ({ isInGate }: Scene) => (isInGate ? GATE_LIMITS : USUAL_LIMITS)

/** Plays all scenes, even after one has failed. Resolves with the exit code. */
export async function runScenes(scenes: readonly Scene[], tell: (line: string) => void): Promise<number> {
  const failedNames: string[] = []
  for (const scene of scenes) {
    const dir = await mkdtemp(join(tmpdir(), 'concord-chaos-'))
    const shim = scene.slowsDisks ? compileShim(dir) : { library: undefined }
    if ('why' in shim) {
      console.log(`${scene.name} is skipped: ${shim.why}`)
      await rm(dir, { recursive: true })
      continue
    }
    const problems = await playOnNewCluster(scene, dir, shim.library)
    tell(`${problems.length === 0 ? 'ok' : 'FAILED'}: ${scene.name}`)
    for (const { rule, message } of problems) console.error(`VIOLATION (${scene.name}) ${rule}: ${message}`)
    if (problems.length === 0) await rm(dir, { recursive: true })
    else {
      console.error(`data and logs are kept in ${dir}`)
      failedNames.push(scene.name)
    }
  }
  console.log(failedNames.length === 0 ? 'ok: nothing broke' : `FAILED: ${failedNames.join(', ')}`)
  return failedNames.length === 0 ? 0 : 1
}

async function playOnNewCluster(scene: Scene, dir: string, shim: string | undefined): Promise<Problem[]> {
  const { timeoutMs, raft } = limitsOf(scene)
  const config = { ...SMALL_LIMITS, raft: { ...raft, ...scene.raft } }
  const cluster = await NodeCluster.make({ dir, founders: ['n1', 'n2', 'n3'], config, shim })
  const stopListening = endWithProcess(cluster)
  try {
    const stage = await Stage.open(cluster, { ...STEADY_LOAD, timeoutMs, ...scene.load })
    await scene.play(stage)
    await stage.endSlowness()
    await checkMembers(stage, scene)
  } catch (error) {
    cluster.problems.push({ rule: 'scene', message: String((error as Error).stack), evidence: [] })
  } finally {
    await cluster.close()
    stopListening()
  }
  return cluster.problems
}

async function checkMembers(stage: Stage, scene: Scene): Promise<void> {
  const { graceMs, recoverySeconds } = limitsOf(scene)
  await stage.expectService(stage.members, recoverySeconds)
  for (const name of stage.members) {
    stage.report('memory', name, checkMemory(stage.samplesOf(name)))
    stage.report('honesty', name, checkHonesty(stage.samplesOf(name), graceMs))
  }
  // The load goes on, so only the puts that were acknowledged before the reads must be in their results.
  const puts = stage.acknowledgedPuts
  for (const name of stage.members) {
    const remote = await stage.cluster.remote(name)
    const entries = await remote.entries({ consistency: 'strong', timeoutMs: 60_000 }).toArray()
    stage.report('no write is lost', name, checkWrites(puts, entries))
  }
}
