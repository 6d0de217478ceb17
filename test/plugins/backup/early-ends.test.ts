// A backup, a dry run or an upload that ends early leaves nothing open on its node.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { toArray } from '../../../engine/helpers/to-array.ts'
import { SnapshotSource } from '../../../core/machine/snapshot/source.ts'
import { definePlugin } from '../../../engine/plugin.ts'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import type { RemoteStore } from '../../../runtime/client/remote-store.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'

test('a backup that cannot create its temporary file releases its view of the state', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins: { backup: { place: memoryPlace } } })
  await db.backup.create()
  const spool = join(dir, 'data', 'backup')
  await rm(spool, { recursive: true })
  await writeFile(spool, '')
  const close = t.mock.method(SnapshotSource.prototype, 'close')
  await assert.rejects(db.backup.create(), /EEXIST|ENOTDIR/)
  assert.equal(close.mock.callCount(), 1)
})

test('a dry run that finds its backup damaged ends its listing of the current keys', async (t) => {
  const open = new Set<number>()
  let listings = 0
  const counting = definePlugin({
    name: 'counting',
    version: '1.0.0',
    apiVersion: 1,
    setup({ telemetry }) {
      telemetry.on('call.started', ({ operation, call }) => {
        if (operation === 'entries') listings = open.add(call).size
      })
      telemetry.on('call.finished', ({ call }) => void open.delete(call))
    },
  })
  const place = memoryPlace()
  const plugins = { counting: true, backup: { place: () => place } }
  const db = await memoryNode(t, { use: [counting], plugins })
  await db.put('a', 1)
  const { name } = await db.backup.create()
  await db.putMany(['b', 'c'].map((key) => ({ key, value: 1 })))
  place.files.set(name, place.files.get(name)!.subarray(0, -1))
  await assert.rejects(db.backup.restore({ name, dryRun: true }), { code: 'CORRUPTED' })
  assert.deepEqual([listings, open.size], [1, 0])
})

const PART = { name: 'copy.backup', at: 0, bytes: new Uint8Array(10) }

test('an upload that begins again before its first part was read fails the earlier call', async (t) => {
  const db = await memoryNode(t, { plugins: { backup: { place: memoryPlace } } })
  await Promise.all([assert.rejects(db.backup.upload(PART), /was not finished/), db.backup.upload(PART)])
})

test('`backup create` is audited as aborted when its client disconnects', async (t) => {
  const dir = await temporary(t)
  const place = memoryPlace()
  let isStoring = false
  place.before = async (_, signal) => {
    isStoring = true
    await once(signal, 'abort')
    signal.throwIfAborted()
  }
  const db = await fileNode(t, dir, { plugins: { 'audit-log': true, backup: { place: () => place } } })
  const client = (await clientOf(t, join(dir, 'data'))) as RemoteStore
  const call = { arguments: {}, options: {}, signal: new AbortController().signal }
  const reports = (await client[RUN_COMMAND]('backup create', call)) as AsyncIterable<unknown>
  const lost = assert.rejects(toArray(reports), { code: 'CONNECTION_LOST' })
  await until('the backup is being stored', () => isStoring)
  await client.close()
  await lost
  const entry = await until(
    'the call is audited',
    async () => (await db.audit.query({ operation: 'backup.create' }).toArray())[0],
  )
  assert.deepEqual([entry.code, place.files.size], ['ABORT_ERR', 0])
})
