// A single node returns on an older copy of its directory, and reaches the revisions of its readers again.

import assert from 'node:assert/strict'
import { cpSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import {
  type Concord,
  type ConcordError,
  connect,
  open,
  type Watch,
  type WatchBatch,
} from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'

/** A node with `flags/a`, and a copy of its directory. */
async function copiedNode(t: TestContext) {
  const [root, [port]] = [await temporary(t), await freePorts(1)]
  const [dir, copy] = [join(root, 'data'), join(root, 'copy')]
  const start = (path: string): Promise<Concord> =>
    open({
      storage: { dir: path, fsync: 'never' },
      log: { level: 'silent' },
      shutdownMs: 100,
      plugins: { 'event-stream': true, coordination: true, http: path === dir && { port: port! } },
    })
  const it = {
    dir,
    url: `http://127.0.0.1:${port}`,
    node: await start(dir),
    async restart(meanwhile?: () => unknown): Promise<void> {
      await it.node.close()
      await meanwhile?.()
      it.node = await start(dir)
    },
    /** The copy gets its writes before it is in place, so that no client can be faster. */
    goBack: () =>
      it.restart(async () => {
        const other = await start(copy)
        for (let count = 0; count < 20; count++) await other.put('sessions/1', count)
        await other.close()
        renameSync(dir, join(root, 'lost'))
        renameSync(copy, dir)
      }),
  }
  atEnd(t, () => it.node.close())
  await it.node.put('flags/a', 'right')
  await it.restart(() => cpSync(dir, copy, { recursive: true }))
  return it
}

async function readUntil(watch: Watch, isLast: (batch: WatchBatch) => boolean): Promise<WatchBatch[]> {
  const batches: WatchBatch[] = []
  do batches.push((await watch.next()).value!)
  while (!isLast(batches.at(-1)!))
  return batches
}

const isEnd = ({ snapshot }: WatchBatch): boolean => snapshot === 'end'
const hasChanges = ({ changes }: WatchBatch): boolean => changes.length > 0

async function assertOtherHistory(watch: Watch): Promise<void> {
  const { code, details } = (await rejection(readUntil(watch, hasChanges))) as ConcordError
  assert.deepEqual([code, details?.['reason']], ['REVISION_UNKNOWN', 'other-history'])
}

describe('a node on an older copy', { concurrency: true }, () => {
  const clients = {
    plain: ({ dir }) => connect(dir),
    lazy: ({ dir }) => connect(dir, { lazy: true }),
    'with several endpoints': ({ url, dir }) => connect([url, dir]),
  } satisfies Record<string, (at: { readonly dir: string; readonly url: string }) => unknown>

  for (const [name, connected] of Object.entries(clients)) {
    test(`ends the watches of a client, ${name}, and reloads its mirrors; a restart does neither`, async (t) => {
      const at = await copiedNode(t)
      const db = await connected(at)
      atEnd(t, () => db.close())
      const mirror = await db.mirror({ prefix: 'flags/' })
      const changed = db.watch({ prefix: 'flags/', snapshot: true })
      await readUntil(changed, isEnd)
      await at.restart()
      await mirror.reached((await at.node.put('flags/a', 'wrong')).revision)
      const resumed = await readUntil(changed, hasChanges)
      assert.ok(resumed.every((batch) => batch.snapshot === undefined && !('mark' in batch)))

      // These have received no change from the log: their positions are a snapshot, and an empty batch.
      const loaded = db.watch({ prefix: 'flags/', snapshot: true })
      await readUntil(loaded, isEnd)
      const quiet = db.watch({ prefix: 'sessions/' })
      await quiet.next()
      await at.node.putMany([{ key: 'services/api/1', value: { id: '1', address: 'a:1' } }])
      const instances = await db.services('api')
      await at.node.elect('boss', { ttl: 3600 })
      const observer = await db.observeLeader('boss')
      assert.equal(instances.size, 1)

      await at.goBack()
      await at.node.put('flags/b', true)
      await Promise.all([changed, loaded, quiet].map(assertOtherHistory))
      await until('the mirror has the new key', () => mirror.has('flags/b'))
      assert.equal(mirror.get('flags/a'), 'right')
      await until(
        'the others have reloaded',
        () => instances.size === 0 && !observer.leader && !observer.isStale,
      )
    })
  }

  test('refuses a stored mark, also one from a compacted history; a restart accepts both', async (t) => {
    const at = await copiedNode(t)
    const position = async () => {
      const watch = at.node.watch({ marks: true })
      const { revision, mark } = (await watch.next()).value!
      await watch.return?.()
      return { after: revision, afterMark: mark! }
    }
    await at.node.put('flags/a', 'wrong')
    const kept = await position()
    await at.node.compactHistory()
    await at.node.cluster.snapshot()
    await at.restart()
    const compacted = await position()
    assert.notEqual(compacted.afterMark, kept.afterMark)
    await at.node.put('flags/b', 1)
    for (const from of [kept, compacted]) {
      const watch = at.node.watch(from)
      assert.equal((await readUntil(watch, hasChanges)).at(-1)!.changes[0]!.key, 'flags/b')
      await watch.return?.()
    }
    for (const from of [{ ...kept, afterMark: 'x' }, { afterMark: kept.afterMark }, { ...kept, after: 0 }]) {
      const { code, details } = (await rejection(at.node.watch(from).next())) as ConcordError
      assert.deepEqual([code, details?.['field']], ['INVALID_ARGUMENT', 'afterMark'])
    }
    await at.goBack()
    for (const from of [kept, compacted]) await assertOtherHistory(at.node.watch(from))
  })

  test('refuses the id of an event, and the mark of a long poll', async (t) => {
    const at = await copiedNode(t)
    await at.node.put('flags/a', 'wrong')
    const url = `${at.url}/api/v1/watch?prefix=flags/`
    const firstEvent = async (headers: object): Promise<string> => {
      const response = await fetch(url, {
        headers: { accept: 'text/event-stream', connection: 'close', ...headers },
      })
      let text = ''
      for await (const part of response.body!.pipeThrough(new TextDecoderStream()))
        if (/^data: .*\n\n/m.test((text += part))) break
      return text
    }
    const poll = (query: string) =>
      fetch(`${url}&marks=true&wait=1ms&${query}`, { headers: { connection: 'close' } })
    const id = /^id: (\d+:.+)$/m.exec(await firstEvent({}))![1]!
    const { data } = (await (await poll('snapshot=true')).json()) as { data: WatchBatch }
    const from = `after=${data.revision}&afterMark=${data.mark}`
    await at.restart()
    assert.ok((await firstEvent({ 'last-event-id': id })).includes(`id: ${id}\n`))
    assert.deepEqual(((await (await poll(from)).json()) as { data: WatchBatch }).data.mark, data.mark)
    await at.goBack()
    assert.match(await firstEvent({ 'last-event-id': id }), /event: refused[^]*other-history/)
    assert.equal((await poll(from)).status, 409)
  })
})
