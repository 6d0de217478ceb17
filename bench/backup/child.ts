/** A node that is backed up and restored, in its own process: `node --expose-gc child.ts DIR KEYS`, over IPC. */
import { strict as assert } from 'node:assert'
import { open } from '../../runtime/index.ts'
import { type LoopReport, probe } from '../recovery/probe.ts'
import { putAll } from '../recovery/put-all.ts'
import { keyOf, valueOf } from '../recovery/records.ts'
import { CpuSteps } from './cpu-steps.ts'
import { residentBytes } from '../memory.ts'

/** Interval between two samples of the memory. */
const LOOK_MS = 20
const SAMPLES = 10_000

export interface WorkReport extends LoopReport {
  /** Peak memory of the process during the work, minus the memory before it. */
  readonly grownBytes: number
  /** The longest step in CPU time of the thread, and the longest one without a garbage collection. */
  readonly longestCpuStepMs: number
  readonly longestOwnCpuStepMs: number
}

export interface BackupReport {
  readonly keptBytes: number
  readonly fileBytes: number
  readonly backup: WorkReport
  readonly verify: WorkReport
  readonly restore: WorkReport
}

const [dir = '', keysText = ''] = process.argv.slice(2)
const keys = Number(keysText)

async function watched(work: () => Promise<unknown>): Promise<WorkReport> {
  const before = residentBytes()
  const steps = new CpuSteps()
  let most = before
  let lookedAt = 0
  const loop = await probe(work, () => {
    steps.pass()
    if (performance.now() - lookedAt < LOOK_MS) return
    lookedAt = performance.now()
    most = Math.max(most, process.memoryUsage.rss())
  })
  const { all, own } = steps.longest()
  return { ...loop, grownBytes: most - before, longestCpuStepMs: all, longestOwnCpuStepMs: own }
}

const db = await open({
  storage: { dir, fsync: 'always' },
  log: { level: 'silent' },
  timeoutMs: 60_000,
  plugins: { backup: true },
})
await putAll(db, keys)
await db.cluster.snapshot()
const keptBytes = residentBytes()
const backup = await watched(() => db.backup.create())
const [made] = await db.backup.list()
assert.equal(made!.keys, keys)
const { name, sizeBytes: fileBytes } = made!
const verify = await watched(async () => assert.ok((await db.backup.verify({ name })).isValid))
// Overwrites every value with another one.
await putAll(db, keys, 1)
await db.cluster.snapshot()
const restore = await watched(() => db.backup.restore({ name }))
for (let i = 0; i < keys; i += Math.max(1, Math.floor(keys / SAMPLES)))
  assert.equal(await db.get(keyOf(i)), valueOf(i))
await db.close()
const report: BackupReport = { keptBytes, fileBytes, backup, verify, restore }
process.send?.(report, () => process.disconnect?.())
