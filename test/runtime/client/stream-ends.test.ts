// A stream that its client has given up is closed on the node, at whatever moment that happens.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../core/plugin.ts'
import { RUN_COMMAND } from '../../../core/store/internal.ts'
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
      await fileNode(t, dir, {
        use: [counting],
        timeoutMs: 60_000,
        plugins: { 'event-stream': true, query: true, counting: true },
      })
      const db = await clientOf(t, join(dir, 'data'))
      for (let delay = 0; delay < MICROTASKS; delay++) {
        const abort = new AbortController()
        const stream = open(db, abort.signal)
        const reading = stream.next().catch(() => undefined)
        // Its answer arrives together with the one that opens the stream.
        await db.get('key')
        for (let i = 0; i < delay; i++) await undefined
        if (ending === 'return') void stream.return()
        else abort.abort()
        await reading
      }
      await db.get('key')
      assert.equal(calls.started, MICROTASKS)
      await until('the node has closed all streams', () => calls.finished === calls.started)
    })
  }
}

for (const format of [undefined, 'json'] as const)
  test(`a command that returns a stream after its client has disconnected ends, format ${format}`, async (t) => {
    const codes: string[] = []
    let isRunning = false
    let isClosed = false
    const records = {
      next: async () => ({ done: false, value: 1 }),
      return: async () => ({ done: (isClosed = true), value: undefined }),
    }
    const late = definePlugin({
      name: 'late',
      version: '1.0.0',
      apiVersion: 1,
      setup: ({ telemetry }) =>
        void telemetry.on(
          'call.finished',
          ({ operation, code }) => void (operation === 'late.list' && codes.push(code)),
        ),
      commands: [
        {
          name: 'late list',
          summary: 'Lists records when its caller is gone.',
          async run({ signal }) {
            isRunning = true
            await once(signal, 'abort')
            return { [Symbol.asyncIterator]: () => records }
          },
        },
      ],
    })
    const dir = await temporary(t)
    await fileNode(t, dir, { use: [late], plugins: { late: true } })
    const db = (await clientOf(t, join(dir, 'data'))) as RemoteStore
    const call = { arguments: {}, options: {}, signal: new AbortController().signal }
    const refused = assert.rejects(db[RUN_COMMAND]('late list', call, format), { code: 'CONNECTION_LOST' })
    await until('the command runs', () => isRunning)
    await db.close()
    await refused
    await until('the node has closed the stream', () => isClosed)
    assert.deepEqual(codes, ['ABORT_ERR'])
  })
