// Which definitions of plugins are valid, and what the errors for others say.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { checkDefinition } from '../../../engine/plugin-host/definition.ts'

const minimal = { name: 'acme', version: '1.0.0', apiVersion: 1, setup: () => undefined } as const

describe('a definition', () => {
  test('is a frozen plain object, and a copy', () => {
    const written = { ...minimal, requires: ['auth'] }
    const acme = definePlugin(written)
    assert.ok(Object.isFrozen(acme))
    assert.notEqual(acme, written)
    assert.equal(Object.getPrototypeOf(acme), Object.prototype)
    assert.equal(acme.name, 'acme')
  })

  test('may have every field', () => {
    definePlugin({
      name: 'everything-2',
      version: '1.2.3-beta.1+build.5',
      apiVersion: 1,
      options: optionsSchema<{ limit?: number }, { limit: number }>({ type: 'object', properties: {} }),
      requires: ['auth'],
      after: ['otel'],
      callOptions: ['dryRun'],
      slice: { version: 1, apply: (_space, command: { n: number }) => command.n },
      setup: () => ({ hello: () => 'world' }),
      commands: [
        {
          name: 'everything-2 greet',
          summary: 'Greets.',
          arguments: [
            { name: 'who', summary: 'Whom.' },
            { name: 'more', summary: 'And whom.', required: false, variadic: true },
          ],
          options: { 'dry-run': { type: 'boolean', summary: 'Only says what would happen.' } },
          confirm: 'Really?',
          run: ({ service }) => service.hello(),
        },
      ],
    })
  })

  const slice = { version: 1, apply: () => 1 }
  const command = { name: 'acme list', summary: 'Lists.', run: () => [] }
  const sell = {
    summary: 'sell',
    input: { price: { type: 'number' } },
    access: 'public',
    effect: 'write',
    touches: () => [],
    run: () => 1,
  }
  const bad: readonly (readonly [what: string, change: Record<string, unknown>, message: RegExp])[] = [
    ['a name with capitals', { name: 'Acme' }, /plugin "Acme": name: found "Acme", expected lower case/],
    ['a name that ends in a dash', { name: 'acme-' }, /plugin "acme-": name/],
    ['a name that is too long', { name: 'a'.repeat(41) }, /at most 40/],
    ['no name', { name: undefined }, /plugin "\?": name: found undefined/],
    ['a misspelt field', { requries: ['auth'] }, /unknown field requries\. Did you mean "requires"\?/],
    ['no version', { version: undefined }, /version: found undefined, expected a semantic version/],
    ['a version of two numbers', { version: '1.0' }, /version: found "1\.0"/],
    ['another API', { apiVersion: 2 }, /apiVersion: found 2, expected 1/],
    ['no setup', { setup: undefined }, /setup: found undefined, expected a function/],
    ['options without a schema', { options: { type: 'object' } }, /options: found an object/],
    ['a schema of another type', { options: optionsSchema({ type: 'string' }) }, /options/],
    ['requires that is not an array', { requires: 'auth' }, /requires: found "auth", expected an array/],
    ['after with an invalid name', { after: ['otel', 'Auth'] }, /after\[1\]: found "Auth"/],
    [
      'a dependency on itself',
      { requires: ['acme'] },
      /requires\[0\]: found "acme", expected the name of another/,
    ],
    ['call options in kebab case', { callOptions: ['dry-run'] }, /callOptions.*dryRun/],
    ['a slice without a version', { slice: { apply: () => 1 } }, /slice\.version: found undefined/],
    ['a slice of version 0', { slice: { ...slice, version: 0 } }, /slice\.version: found 0/],
    ['a slice with a misspelt field', { slice: { ...slice, aply: 1 } }, /unknown field slice\.aply/],
    ['commands that are not an array', { commands: command }, /commands: found an object/],
    ['a command without run', { commands: [{ ...command, run: 3 }] }, /commands\[0\]\.run: found 3/],
    ['a duplicate command', { commands: [command, command] }, /commands\[1\]\.name: found "acme list".*once/],
    [
      'a command with the name of a built-in verb',
      { commands: [{ ...command, name: 'put x' }] },
      /"put x".*no verb of Concord has/,
    ],
    ['a command with a misspelt field', { commands: [{ ...command, sumary: '' }] }, /Did you mean "summary"/],
    [
      'a command with an option without a type',
      { commands: [{ ...command, options: { x: { summary: '' } } }] },
      /commands\[0\]\.options\.x\.type: found undefined/,
    ],
    [
      'a command with a short option that every verb has',
      { commands: [{ ...command, options: { x: { type: 'string', summary: '', short: 'o' } } }] },
      /commands\[0\]\.options\.x\.short.*"o".*not h, o, q or y/,
    ],
    [
      'an operation whose verb has an argument that is not a field',
      { operations: { sell: { ...sell, verb: { arguments: [{ name: 'prize', summary: '' }] } } } },
      /operations\.sell\.verb\.arguments.*names of fields of its input/,
    ],
    [
      'an operation whose route has a query parameter that is not a field',
      { operations: { sell: { ...sell, route: { query: ['prize'] } } } },
      /operations\.sell\.route\.query: found "prize", expected names of fields of its input/,
    ],
    [
      'a required argument after an optional one',
      { commands: [{ ...command, arguments: [{ name: 'a', required: false }, { name: 'b' }] }] },
      /arguments\[1\].*optional arguments last/,
    ],
    [
      'a variadic argument in the middle',
      { commands: [{ ...command, arguments: [{ name: 'a', variadic: true }, { name: 'b' }] }] },
      /arguments\[0\].*variadic argument last/,
    ],
  ]
  for (const [what, change, message] of bad) {
    test(`with ${what} is PLUGIN_INVALID`, () => {
      assert.throws(
        () => checkDefinition({ ...minimal, ...change }),
        (error) => {
          assert.ok(ConcordError.is(error), String(error))
          assert.equal(error.code, 'PLUGIN_INVALID')
          assert.match(error.message, message)
          return true
        },
      )
    })
  }
})
