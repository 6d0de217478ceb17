// A command line sends the arguments of a verb to the node by their names, so these must not change.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { commandsOf } from '../../engine/plugin-host/verbs/operation-verb.ts'
import { auth } from '../../plugins/auth/index.ts'

test('the arguments of verbs have the same names in different versions of the command line and the node', () => {
  const verbs = JSON.parse(readFileSync(join(import.meta.dirname, 'verbs.json'), 'utf8')) as Readonly<
    Record<string, { readonly arguments: readonly string[]; readonly options: readonly string[] }>
  >
  const commands = commandsOf(auth as never)
  for (const [verb, earlier] of Object.entries(verbs)) {
    const command = commands.find(({ name }) => name === verb)
    assert.ok(command !== undefined, `concord ${verb} is gone`)
    const names = (command.arguments ?? []).map(({ name }) => name)
    assert.deepEqual(names, earlier.arguments, verb)
    for (const option of earlier.options) assert.ok(option in (command.options ?? {}), `${verb} --${option}`)
  }
})
