/** The reserved permits and the paused schedules of an earlier node stay in effect. README.md describes how they were made. */
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { slicesOf } from '../../core/host/host.ts'
import { builtins } from '../../plugins/index.ts'
import { examine } from '../../runtime/cli/offline/examine.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import type { Concord } from '../../runtime/index.ts'
import { openResolved } from '../../runtime/open/open.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { atEnd, temporary } from '../support/node.ts'
import { assertSame, textOf, unpack } from './files.ts'
import { assertPermitsCount, assertRetryWaitsForResume } from './reserves-checks.ts'
import { PARTS } from './reserves-workload.ts'

const DAY_MS = 86_400_000

/** A node on a copy of the directory, whose wall clock says that it was killed a day ago. */
async function opened(t: TestContext): Promise<Concord> {
  const dir = join(await temporary(t), 'data')
  unpack('reserves/data', dir)
  const resolved = await resolveConfig(
    {
      storage: { dir, segmentBytes: 1024 * 1024 },
      log: { level: 'silent' },
      plugins: { coordination: true },
    },
    { builtins },
  )
  const slices = slicesOf(Object.values(resolved.definitions))
  assertSame(await examine(dir, async () => slices), 'reserves/fsck.json')
  const system = systemPorts.clock
  const offsetMs = Number(textOf('reserves/listed-at')) + DAY_MS - system.wallMs()
  const db = await openResolved(resolved, { clock: { ...system, wallMs: () => system.wallMs() + offsetMs } })
  atEnd(t, () => db.close())
  await db.ready()
  return db
}

test('permits that a killed process had reserved still count, in the snapshot and in the log', async (t) => {
  const db = await opened(t)
  for (const part of PARTS) await assertPermitsCount(db, part)
})

test('schedules stay paused, and run their retries after the resume, in the snapshot and in the log', async (t) => {
  const db = await opened(t)
  for (const part of PARTS) await assertRetryWaitsForResume(db, part)
})
