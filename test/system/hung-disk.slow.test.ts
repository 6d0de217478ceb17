// The status, the probe, `concord health` and the metrics agree about a node whose disk hangs.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { builtins } from '../../plugins/index.ts'
import { resolveConfig } from '../../runtime/config/index.ts'
import { openStorage } from '../../runtime/lifecycle/node-storage.ts'
import { openResolved } from '../../runtime/lifecycle/open.ts'
import { systemPorts } from '../../runtime/system/system-ports.ts'
import { commands } from '../support/cli/command.ts'
import { atEnd, temporary } from '../support/node.ts'
import { until } from '../support/until.ts'

test('every report of readiness names the disk that hangs, and recovers with it', async (t) => {
  const cwd = await temporary(t)
  const plugins = { http: { port: 0 }, prometheus: true } as const
  const config = { storage: { dir: join(cwd, 'data') }, log: { level: 'silent' }, plugins } as const
  const disk = Promise.withResolvers<void>()
  let hangs = false
  const db = await openResolved(await resolveConfig(config, { builtins }), {
    ...systemPorts,
    openStorage: async (...given: Parameters<typeof openStorage>) => {
      const storage = await openStorage(...given)
      const append = storage.log.append.bind(storage.log)
      storage.log.append = (batch) => (hangs ? disk.promise.then(() => append(batch)) : append(batch))
      return storage
    },
  })
  atEnd(t, () => {
    disk.resolve()
    return db.close()
  })
  const get = (path: string): Promise<Response> => fetch(`${db.plugin('http').url}${path}`)
  const reports = async () => {
    const [probe, health] = [await get('/readyz?verbose=true'), await commands(t, cwd)(['health'])]
    const metric = /^concord_raft_is_ready\b.* (\d)$/m.exec(await (await get('/metrics')).text())?.[1]
    return { codes: [probe.status, health.code, metric], texts: [await probe.text(), health.stderr] }
  }

  hangs = true
  const put = db.put('a', 1, { timeoutMs: 120_000 })
  await until('the node lags', async () => !(await db.status()).ready)
  const { codes, texts } = await reports()
  assert.deepEqual(codes, [503, 7, '0'])
  for (const text of texts) assert.match(text, /waits for its disk/)

  disk.resolve()
  await put
  await db.ready()
  assert.deepEqual((await reports()).codes, [200, 0, '1'])
})
