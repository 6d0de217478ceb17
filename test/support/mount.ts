/** Small volumes for tests. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { Volume } from '../system/chaos/volume.ts'
import { atEnd, temporary } from './node.ts'

/** A volume that is unmounted with the test. */
export async function mounted(t: TestContext, sizeMib: number): Promise<Volume> {
  const volume = Volume.mount(await temporary(t), sizeMib)
  assert.ok(volume instanceof Volume)
  atEnd(t, async () => volume.unmount())
  return volume
}

export function canMount(): boolean {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return false
  const probe = mkdtempSync(join(tmpdir(), 'concord-'))
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k', 'tmpfs', probe], { stdio: 'ignore' })
    execFileSync('umount', [probe])
    return true
  } catch {
    return false
  } finally {
    rmSync(probe, { recursive: true })
  }
}
