// A stream that its client has given up is closed on the node, at whatever moment that happens.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { type CommandCall, definePlugin, type PluginCommand } from '../../../engine/plugin.ts'
import { RUN_COMMAND } from '../../../engine/calls/store/internal.ts'
import type { RemoteStore } from '../../../runtime/client/remote-store.ts'
import type { Store } from '../../../runtime/index.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

/** More microtasks than a client needs from the answer that opens a stream to the request for its first page. */
const MICROTASKS = 60

const streams = {
  watch: (db: Store, signal: AbortSignal) => db.watch({ signal }),
  query: (db: Store, signal: AbortSignal) => db.query({ signal }),
}

for (const [name, open] of Object.entries(streams)) {
  for (const ending of ['its signal', 'return']) {
    test(`a ${name} that is ended by ${ending} just after the node has opened it`, async (t) => {
      const calls = { started: 0, finished: 0 }
      const counting = definePlugin({
        name: 'counting',
        version: '1.0.0',
        apiVersion: 1,
        setup({ telemetry }) {
          telemetry.on('call.started', ({ operation }) => void (operation === name && calls.started++))
          telemetry.on('call.finished', ({ operation }) => void (operation === name && calls.finished++))
        },
      })
      const dir = await temporary(t)
      const plugins = { 'event-stream': true, query: true, counting: true }
      await fileNode(t, dir, { use: [counting], plugins })
      const db = await clientOf(t, join(dir, 'data'))
      for (let delay = 0; delay < MICROTASKS; delay++) {
        const abort = new AbortController()
        const stream = open(db, abort.signal)
        const reading = stream.next().catch(() => undefined)
        // Its answer arrives together with the one that opens the stream.
        await db.get('key')
        for (let i = 0; i < delay; i++) await Promise.resolve()
        if (ending === 'return') void stream.return!()
        else abort.abort()
        await reading
      }
      await db.get('key')
      assert.equal(calls.started, MICROTASKS)
      await until('the node has closed all streams', () => calls.finished === calls.started)
    })
  }
}

test('a loop over entries gets no further entry after its signal has aborted', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir)
  await node.putMany(['a', 'b', 'c'].map((key) => ({ key, value: 1 })))
  const db = await clientOf(t, join(dir, 'data'))
  const abort = new AbortController()
  const entries = db.entries({ signal: abort.signal })
  assert.equal((await entries.next()).value?.key, 'a')
  abort.abort('enough')
  await assert.rejects(entries.next(), { name: 'AbortError', outcome: 'not-applied', cause: 'enough' })
})

/** Runs the command through a client, reads its records, and disconnects when `isDue`. Returns the code of its call. */
async function codeAfterDisconnect(
  t: TestContext,
  format: 'json' | undefined,
  command: Omit<PluginCommand, 'name' | 'summary'>,
  isDue: () => boolean,
): Promise<string> {
  const codes: string[] = []
  const plugin = definePlugin({
    name: 'some',
    version: '1.0.0',
    apiVersion: 1,
    setup({ telemetry }) {
      telemetry.on(
        'call.finished',
        ({ operation, code }) => void (operation === 'some.verb' && codes.push(code)),
      )
    },
    commands: [{ name: 'some verb', summary: 'Returns a stream.', ...command }],
  })
  const dir = await temporary(t)
  const plugins = { 'event-stream': true, some: true }
  await fileNode(t, dir, { use: [plugin], plugins })
  const db = (await clientOf(t, join(dir, 'data'))) as RemoteStore
  const call = { arguments: {}, options: {}, signal: new AbortController().signal }
  const lost = assert.rejects(
    async () => {
      for await (const _ of (await db[RUN_COMMAND]('some verb', call, format)) as AsyncIterable<unknown>);
    },
    { code: 'CONNECTION_LOST' },
  )
  await until('the command has come far enough', isDue)
  await db.close()
  await lost
  return await until('the call has ended', () => codes.join())
}

for (const format of [undefined, 'json'] as const) {
  describe(`when the client of a command disconnects, ${format === undefined ? 'without' : 'with'} a format`, () => {
    test('a stream that the command returns later is closed', async (t) => {
      let isRunning = false
      const records = { next: t.mock.fn(), return: t.mock.fn(async () => ({ done: true })) }
      const run = async ({ signal }: CommandCall) => {
        isRunning = true
        await once(signal, 'abort')
        return { [Symbol.asyncIterator]: () => records }
      }
      assert.equal(await codeAfterDisconnect(t, format, { run }, () => isRunning), 'ABORT_ERR')
      assert.deepEqual([records.next.mock.callCount(), records.return.mock.callCount()], [0, 1])
    })

    test('a stream that waits for a record is closed without one', async (t) => {
      const records = {
        next: t.mock.fn(() => new Promise(() => {})),
        return: t.mock.fn(async () => ({ done: true })),
      }
      const run = () => ({ [Symbol.asyncIterator]: () => records })
      assert.equal(
        await codeAfterDisconnect(t, format, { run }, () => records.next.mock.callCount() > 0),
        'OK',
      )
      assert.equal(records.return.mock.callCount(), 1)
    })

    test('a stream that throws the reason of its signal is reported as aborted', async (t) => {
      let isRunning = false
      async function* run({ signal }: CommandCall) {
        isRunning = true
        await once(signal, 'abort')
        yield signal.throwIfAborted()
      }
      assert.equal(
        await codeAfterDisconnect(t, format, { run, progress: String }, () => isRunning),
        'ABORT_ERR',
      )
    })

    test('an action that has only reported progress is not reported as done', async (t) => {
      let isRunning = false
      async function* run({ signal }: CommandCall) {
        isRunning = true
        await once(signal, 'abort')
        for (;;) yield 'working'
      }
      assert.equal(
        await codeAfterDisconnect(t, format, { run, progress: String }, () => isRunning),
        'ABORT_ERR',
      )
    })
  })
}
