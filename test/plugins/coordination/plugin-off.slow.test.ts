import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test("a client keeps a job's run and a registration at a node that has the plugin off", async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { coordination: true } })
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  const started = Promise.withResolvers<{ signal: AbortSignal; guard: { key: string } }>()
  const finished = Promise.withResolvers<void>()
  t.after(() => finished.resolve())
  await client.schedule('job', '0 3 1 1 *', (run) => (started.resolve(run), finished.promise), { ttl: 6 })
  await client.schedules.run({ name: 'job' })
  const { signal, guard } = await started.promise
  const registration = await client.register('api', { address: 'a', ttl: 6 })
  const { revision } = registration
  await node.close()

  const db = await fileNode(t, dir, { plugins: { coordination: false } })
  const restartRevision = (await db.status()).revision
  const isRenewed = async (key: string) => ((await db.getEntry(key))?.revision ?? 0) > restartRevision
  const keys = [guard.key, `services/api/${registration.id}`]
  await until(
    'both are renewed',
    async () => signal.aborted || !(await Promise.all(keys.map(isRenewed))).includes(false),
  )
  assert.deepEqual([signal.aborted, registration.revision], [false, revision])
  finished.resolve()
})
