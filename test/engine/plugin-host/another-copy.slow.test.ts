// A plugin may import another copy of the package than its node does, for example after `npm link`.

import assert from 'node:assert/strict'
import { cp, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type * as PluginModule from '../../../engine/plugin.ts'
import { apiOf } from '../../support/http-api.ts'
import { memoryNode, temporary } from '../../support/node.ts'

async function anotherCopy(t: TestContext): Promise<typeof PluginModule> {
  const root = fileURLToPath(new URL('../../..', import.meta.url))
  const dir = await temporary(t)
  for (const name of ['core', 'engine', 'package.json'])
    await cp(join(root, name), join(dir, name), { recursive: true })
  await symlink(join(root, 'node_modules'), join(dir, 'node_modules'), 'junction')
  return (await import(pathToFileURL(join(dir, 'engine/plugin.ts')).href)) as typeof PluginModule
}

test('the helpers of another copy work with this node', async (t) => {
  const copy = await anotherCopy(t)
  const hello = copy.operation({
    summary: 'greets',
    access: 'public',
    effect: 'read',
    route: false,
    run: () => 'hi',
  })
  const plugin = copy.definePlugin({
    name: 'linked',
    version: '1.0.0',
    apiVersion: 1,
    setup({ routes }) {
      const route = copy.operationRoute('linked', 'hello', hello)
      routes.add(route)
      routes.add({ ...route, path: '/refusal', handle: () => copy.answer({ status: 403 }) })
    },
    operations: { hello },
  })
  const db = await memoryNode(t, {
    use: [plugin],
    plugins: { ['linked' as string]: true, http: { port: 0 } },
  })
  const statusOf = async (path: string): Promise<number> =>
    (await fetch(`${apiOf(db).url}/api/v1/${path}`, { method: 'HEAD' })).status

  await t.test('answer', async () => assert.equal(await statusOf('refusal'), 403))
  await t.test('operationRoute', async () => assert.equal(await statusOf('hello'), 200))
  await t.test('withoutGuards', async () => {
    await copy.withoutGuards(db.with({ guard: { key: 'lost', createRevision: 1 } })).put('key', 1)
  })
  await t.test('notingRevision', async () => {
    const { revision } = await db.put('key', 2)
    const noted = { revision: undefined }
    await db.get('key', copy.notingRevision({}, noted))
    assert.deepEqual(noted, { revision })
  })
})
