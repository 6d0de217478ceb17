// The errors of a plugin's operation, as callers get them from a thread, a socket and HTTP.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { ConcordError, connect } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'

const PLUGIN = `
import { ConcordError } from '${new URL('../../../core/errors.ts', import.meta.url).href}'
export default {
  name: 'tasks', version: '1.0.0', apiVersion: 1, requires: ['http'],
  setup: (ctx) => ({ url: () => ctx.plugin('http').url }),
  operations: (operation) => ({
    'tasks.url': operation({ summary: 'The URL', access: 'store', effect: 'read', run: ({ service }) => service.url() }),
    'tasks.finish': operation({
      summary: 'Finish a task', access: 'store', effect: 'write', touches: () => [], input: { code: { type: 'string' } },
      run(_, { code }) { throw new ConcordError(code, 'another worker has it', { details: { reason: 'tasks.lost' } }) },
    }),
  }),
}`

interface Tasks {
  url(): Promise<string>
  finish(input: { code: string }): Promise<void>
}

const tasksOf = (store: object): Tasks => (store as { tasks: Tasks }).tasks

test("a plugin's reason reaches every caller, and an unknown code is named", async (t) => {
  const dir = await temporary(t)
  const file = join(dir, 'tasks.mjs')
  await writeFile(file, PLUGIN)
  const plugins = { tasks: true, http: { port: 0 } }
  const db = await fileNode(t, dir, {
    thread: true,
    use: [file],
    plugins,
  })
  const url = await tasksOf(db).url()
  const refusal = { code: 'RULE_BROKEN', outcome: 'not-applied', details: { reason: 'tasks.lost' } }
  const clients = [await connect(join(dir, 'data')), await connect(url)]
  try {
    for (const tasks of [db, ...clients].map(tasksOf)) {
      await assert.rejects(tasks.finish({ code: 'RULE_BROKEN' }), refusal)
      await assert.rejects(tasks.finish({ code: 'JOB_LOST' }), {
        code: 'PLUGIN_FAILED',
        message: /found "JOB_LOST", expected one of ERROR_CODES.*details\.reason.*another worker has it/,
      })
    }
  } finally {
    for (const client of clients) await client.close()
  }
  const response = await fetch(`${url}/api/v1/tasks/finish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ code: 'RULE_BROKEN' }),
  })
  assert.equal(response.status, 409)
  assert.partialDeepStrictEqual(await response.json(), { error: refusal })
})

test('an unknown code is accepted together with outcome and retryable', () => {
  const error = new ConcordError('JOB_LOST' as never, 'lost', { outcome: 'not-applied', retryable: false })
  assert.equal(error.code, 'JOB_LOST')
})
