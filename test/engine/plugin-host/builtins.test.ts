// What a store knows about the operations of plugins that are off: which plugin has them, and which line of
// the config turns it on. The plugin is not loaded; the table of built-ins, a definition in `use` or a
// package has this information.

import assert from 'node:assert/strict'
import { describe, test, type TestContext } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { operationNames } from '../../../engine/plugin-host/operations/operation-definition.ts'
import { builtins } from '../../../plugins/index.ts'
import { WITH_CHECKS } from '../../../runtime/cli/commands/doctor-plugins.ts'
import { scaffold } from '../../../runtime/cli/commands/scaffold.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import type { Concord, Config } from '../../../runtime/index.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { atEnd, fileNode, memoryNode } from '../../support/node.ts'
import { fails } from '../../support/outcome.ts'
import { acmePackage, project } from './project.ts'

const isDefinition = (found: unknown): found is AnyDefinition =>
  typeof found === 'object' && found !== null && 'apiVersion' in found

test('the table of built-ins matches their operations, methods and call options', async () => {
  let count = 0
  for (const [name, builtin] of Object.entries(builtins)) {
    const [definition] = Object.values(await builtin()).filter(isDefinition)
    assert.deepEqual(builtin.operations ?? {}, operationNames(definition!), name)
    assert.deepEqual(builtin.callOptions ?? [], definition!.callOptions ?? [], name)
    assert.deepEqual(builtin.methods?.names ?? [], Object.keys(definition!.methods ?? {}), name)
    assert.equal((await builtin.methods?.load())?.methods, definition!.methods, name)
    assert.equal(WITH_CHECKS.includes(name), definition!.checks !== undefined, name)
    count += Object.keys(builtin.operations ?? {}).length
  }
  assert.ok(count > 0)
})

test('a new plugin does not take the name of a method of a built-in plugin for its operations', () => {
  for (const name of ['lock', 'mirror', 'watch'])
    assert.ok(scaffold(name)['src/index.ts']!.includes(`'${name}Plugin.next': operation(`), name)
})

const authIsOff =
  /^db\.tokens\.create belongs to the plugin "auth", which is not on here\. Turn it on: plugins: \{ "auth": true \}$/

describe('an operation of a plugin that is off', () => {
  test('names the line of the config that turns it on', async (t) => {
    const db = await memoryNode(t)
    await fails(db.tokens.create({ name: 'a' }), 'PLUGIN_NOT_ENABLED', authIsOff)
    await fails(db.canI({ permission: 'read' }), 'PLUGIN_NOT_ENABLED', /^db\.canI .*"auth": true/)
  })

  test('has the same error for a client, which knows it only from the node', async (t) => {
    const at = project()
    atEnd(t, async () => at[Symbol.dispose]())
    await fileNode(t, at.dir)
    // In a process of its own, because methods of plugins are on all stores of a process once one store has
    // them.
    at.write(
      'client.mjs',
      `import { connect } from 'concord-kv'
       const db = await connect('./data')
       await db.tokens.create({ name: 'a' }).catch(({ code, message }) => console.log(code + ' ' + message))
       await db.close()`,
    )
    const output = (await at.run('client.mjs')).trim()
    assert.match(output, /^PLUGIN_NOT_ENABLED /)
    assert.match(output.replace('PLUGIN_NOT_ENABLED ', ''), authIsOff)
  })

  type Called = Record<string, Record<string, (input?: object) => unknown>>

  async function openIn(t: TestContext, baseDir: string, use: readonly unknown[]): Promise<Concord & Called> {
    const config = { storage: 'memory', log: { level: 'silent' }, use } as Config
    const db = await openResolved(await resolveConfig(config, { baseDir, builtins }))
    atEnd(t, () => db.close())
    return db as unknown as Concord & Called
  }

  test('is known from a definition in use, and from a package that is not loaded', async (t) => {
    const at = project()
    atEnd(t, async () => at[Symbol.dispose]())
    const shop = definePlugin({
      name: 'shop',
      version: '1.0.0',
      apiVersion: 1,
      operations: {
        'shop.sell': operation({
          summary: 'sell',
          access: 'public',
          effect: 'write',
          touches: () => [],
          run: () => 1,
        }),
      },
      setup() {},
    })
    at.write('node_modules/concord-plugin-mill/package.json', {
      name: 'concord-plugin-mill',
      concord: { operations: { 'mill.grind': 'promise', 'mill.watch': 'stream' } },
    })
    const db = await openIn(t, at.dir, [shop, 'concord-plugin-mill'])
    await fails(db['shop']!['sell']!() as Promise<unknown>, 'PLUGIN_NOT_ENABLED', /"shop": true/)
    await fails(db['mill']!['grind']!() as Promise<unknown>, 'PLUGIN_NOT_ENABLED', /"mill": true/)
    const records = db['mill']!['watch']!() as AsyncIterable<unknown>
    await fails(
      records[Symbol.asyncIterator]().next(),
      'PLUGIN_NOT_ENABLED',
      /db\.mill\.watch .*"mill": true/,
    )
  })

  test('does not replace a method of the store, whatever a package declares', async (t) => {
    const at = project()
    atEnd(t, async () => at[Symbol.dispose]())
    at.install('concord-plugin-acme', acmePackage)
    at.write('node_modules/concord-plugin-greedy/package.json', {
      name: 'concord-plugin-greedy',
      concord: { operations: { put: 'promise', 'cluster.members': 'promise', with: 'promise' } },
    })
    const db = await openIn(t, at.dir, ['concord-plugin-greedy', 'concord-plugin-acme'])
    await db.put('a', 1)
    assert.equal(await db.with({ timeoutMs: 60_000 }).get('a'), 1)
    assert.equal((await db.cluster.members()).length, 1)
  })
})
