/** The option `keep` beside a member and a client of another build, and through a rollback. */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Concord from '../../../runtime/index.ts'
import { displace, keeping, SHORT_LOG, untilKept } from '../../plugins/event-stream/keeping.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

const timeoutMs = 60_000
const key = 'flags/a'

const load = (build: string): Promise<typeof Concord> =>
  import(pathToFileURL(resolve(build, 'dist/runtime/index.js')).href)

/** Throws unless a client of `from` reaches kept versions, and a compaction during a rollback holds for them afterwards. */
export async function checkKeptVersions(from: string): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-upgrade-'))
  const [earlier, current] = [await load(from), await load(join(import.meta.dirname, '../../..'))]
  const members = Object.fromEntries((await freePorts(2)).map((port, at) => [`n${at}`, `127.0.0.1:${port}`]))
  const start = (build: typeof Concord, id: string): Promise<Concord.Concord> =>
    build.open({
      node: { id },
      storage: { dir: join(dir, id) },
      cluster: { name: 'mixed', secret: 's'.repeat(64), listen: members[id], members },
      plugins: build === current ? keeping() : { 'event-stream': SHORT_LOG },
      log: { level: 'error' },
      timeoutMs,
    })
  const [oldNode, newNode] = await Promise.all([start(earlier, 'n0'), start(current, 'n1')])
  const oldClient = await earlier.connect(join(dir, 'n1'), { timeoutMs })
  const { revision } = await oldNode.put(key, 'good')
  await oldNode.put(key, 'bad')
  await displace(newNode)
  await untilKept(oldClient, key, ['bad', 'good'])
  await oldClient.revert({ key, revision })
  for (const db of [oldClient, newNode]) await db.close()

  const rolledBack = await start(earlier, 'n1')
  assert.equal(await rolledBack.get(key), 'good')
  const { usedBytes } = (await rolledBack.status()).memory
  await rolledBack.compactHistory()
  await rolledBack.close()

  const upgraded = await start(current, 'n1')
  await assert.rejects(upgraded.revert({ key, revision }), { code: 'COMPACTED' })
  await until('the versions are erased', async () => (await oldNode.status()).memory.usedBytes < usedBytes)
  for (const db of [upgraded, oldNode]) await db.close()
  await rm(dir, { recursive: true })
}
