/** Opens the golden directory of a single node, after comparing it with its `fsck.json`. */
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { slicesOf } from '../../engine/plugin-host/host.ts'
import { builtins } from '../../plugins/index.ts'
import { examine } from '../../runtime/cli/offline/examine.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import type { Concord, Config } from '../../runtime/index.ts'
import { openResolved } from '../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { atEnd, temporary } from '../support/node.ts'
import { assertSame, textOf, unpack } from './files.ts'

/** A node on a copy of the directory, whose wall clock says that it was killed `agoMs` ago. */
export async function reopen(
  t: TestContext,
  name: string,
  plugins: Config['plugins'],
  agoMs: number,
): Promise<Concord> {
  const dir = join(await temporary(t), 'data')
  unpack(`${name}/data`, dir)
  const resolved = await resolveConfig(
    {
      storage: { dir, segmentBytes: 1024 * 1024 },
      log: { level: 'silent' },
      plugins,
    },
    { builtins },
  )
  const slices = slicesOf(Object.values(resolved.definitions))
  assertSame(await examine(dir, async () => slices), `${name}/fsck.json`)
  const system = systemPorts.clock
  const offsetMs = Number(textOf(`${name}/listed-at`)) + agoMs - system.wallMs()
  const db = await openResolved(resolved, { clock: { ...system, wallMs: () => system.wallMs() + offsetMs } })
  atEnd(t, () => db.close())
  await db.ready()
  return db
}
