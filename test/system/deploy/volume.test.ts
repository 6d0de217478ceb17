// The mode that Kubernetes gives the directories of a volume is no reason for a warning in a pod.

import assert from 'node:assert/strict'
import { chmod, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { modeWarning } from '../../../runtime/storage/file/directory.ts'
import { temporary } from '../../support/node.ts'
import { needs } from '../../support/features.ts'

const HOST = 'KUBERNETES_SERVICE_HOST'

test('a data directory that its group may write to', needs('file modes'), async (t) => {
  const before = process.env[HOST]
  t.after(() => (before === undefined ? delete process.env[HOST] : (process.env[HOST] = before)))
  const dir = join(await temporary(t), 'data')
  await mkdir(dir)
  const isWarned = async (mode: number): Promise<boolean> => {
    await chmod(dir, mode)
    return (await modeWarning(dir)) !== undefined
  }
  delete process.env[HOST]
  assert.deepEqual(
    [await isWarned(0o700), await isWarned(0o770), await isWarned(0o2770)],
    [false, true, true],
  )
  process.env[HOST] = '10.0.0.1'
  assert.deepEqual([await isWarned(0o770), await isWarned(0o2770)], [true, false])
})
