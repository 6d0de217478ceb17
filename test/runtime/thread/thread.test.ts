// `open({ thread: true })`. The contract suite has the calls of the store; processes.slow.test.ts has clusters and `shared`.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { MessageChannel } from 'node:worker_threads'
import { pino } from 'pino'
import type { Config, ConcordError as Failure, OwnedNode } from '../../../runtime/index.ts'
import { socketOver } from '../../../runtime/thread/port-socket.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { ConcordError, PROBE, type Probed, defineConfig, open } from './built.ts'

test('the thread loads the config file with its plugins; its crash ends calls, streams and the handle', async (t) => {
  const dir = await temporary(t)
  const text = `import probe from '${pathToFileURL(PROBE).href}'
    export default {
      thread: true, storage: 'memory', log: { level: 'silent' }, use: [probe],
      plugins: { probe: true, 'event-stream': true, auth: { embedded: 'trusted' } },
    }`
  await writeFile(join(dir, 'concord.config.mjs'), text)
  t.mock.method(process, 'cwd', () => dir)
  const db = await open<true>()
  atEnd(t, () => db.close())
  const probed = db as unknown as Probed
  await db.ready()
  assert.notEqual(await probed.nodeThread(), await probed.callerThread())
  assert.equal(db.isOwner, true)
  const node = await new Promise<OwnedNode>((resolve) => db.on('owner', resolve))
  await new Promise((resolve) => node.on('ready', resolve))
  assert.throws(() => node.local.get('key'), { code: 'UNSUPPORTED', message: /thread: true.*db\.mirror/ })
  assert.throws(() => node.plugin('auth'), { code: 'UNSUPPORTED', message: /operations/ })

  const watch = db.watch({ prefix: '' })
  await db.put('key', 1)
  await until('the watch has the put', async () => (await watch.next()).value?.changes.length)
  const [stream, read] = [watch.next(), db.get('key', { minRevision: 2 ** 40 })].map(rejection)
  await assert.rejects(probed.crash({ how: 'throw' }), { code: 'CONNECTION_LOST', outcome: 'unknown' })
  const { reason, error } = await until('the store has ended', () => db.closed)
  assert.equal(reason, 'failed')
  assert.match(error!.message, /the node's thread has ended: .*thrown by the probe/)
  assert.deepEqual(await node.closed, { reason, error })
  assert.equal(db.isOwner, false)
  assert.equal((await stream)!.code, 'STOPPED')
  assert.equal(((await read) as Failure).outcome, 'not-applied')
  await assert.rejects(db.put('key', 2), { code: 'STOPPED', outcome: 'not-applied', cause: error })
  for (const refusal of [await stream, await db.get('key').catch((refused: Error) => refused)])
    assert.ok((refusal as Error).message.endsWith(error!.message), (refusal as Error).message)
})

test('an error of open keeps its code, message and details', async (t) => {
  const config = { storage: { dir: await temporary(t) }, log: { level: 'silent' } } as const
  const holder = await open(config)
  atEnd(t, () => holder.close())
  const plain = (await rejection(open(config))) as Failure
  const onThread = await rejection(open(defineConfig({ ...config, thread: true })).then((db) => db.isOwner))
  assert.ok(onThread instanceof ConcordError)
  assert.equal(onThread.code, 'DIRECTORY_LOCKED')
  assert.deepEqual(onThread.toJSON(), plain.toJSON())
})

test('what cannot be passed to a thread is refused by its field, with the remedy', async () => {
  const options = { onEvent: () => undefined, nested: [{ pool: new Map() }], bytes: Buffer.of(1) }
  const anyOptions = {
    name: 'any',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => undefined,
    options: { json: { type: 'object' } },
  }
  const config = { storage: 'memory', log: { logger: pino() }, use: [anyOptions], plugins: { any: options } }
  const error = (await rejection(open({ ...(config as Config), thread: true }))) as Failure
  assert.equal(error.code, 'CONFIG_INVALID')
  const lines = error.message.split('\n').slice(1)
  assert.equal(lines.length, 4, error.message)
  assert.match(lines[0]!, /log\.logger: found a logger.*set log\.level/)
  assert.match(lines[1]!, /use\[0\]: found a plugin.*name its package or file/)
  assert.match(lines[2]!, /plugins\.any\.onEvent: found a function.*concord\.config\.ts/)
  assert.match(lines[3]!, /plugins\.any\.nested\[0\]\.pool: found an instance of Map/)
})

test('a port holds back writes that are not read, and delivers them before its end', async () => {
  const { port1, port2 } = new MessageChannel()
  const [writer, reader] = [socketOver(port1), socketOver(port2)]
  const MiB = 2 ** 20
  for (let at = 0; at < 7; at++) writer.write(Buffer.alloc(MiB, at))
  assert.equal(writer.writableLength, 0)
  for (let at = 7; at < 20; at++) writer.write(Buffer.alloc(MiB, at))
  writer.destroySoon()
  await until('the window has arrived', () => reader.readableLength >= 8 * MiB)
  assert.equal(writer.writableLength, 13 * MiB)
  const closed = once(writer, 'close')
  const bytes = Buffer.concat(await reader.toArray())
  assert.equal(bytes.length, 20 * MiB)
  for (let at = 0; at < 20; at++) assert.equal(bytes[at * MiB], at)
  await closed
})
