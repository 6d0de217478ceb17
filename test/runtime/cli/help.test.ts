// What the command says about itself: its help, docs/cli.md, and its advice after errors.

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { join } from 'node:path'
import type { Command } from 'commander'
import { Cli, targetFlagsOf } from '../../../runtime/cli/cli.ts'
import { sentenceOf } from '../../../runtime/cli/failure.ts'
import { addPluginVerb, verbsOfPlugins } from '../../../runtime/cli/plugin-verbs.ts'
import { createProgram } from '../../../runtime/cli/program.ts'
import { ConcordError } from '../../../core/errors.ts'
import { CORE_FLAGS, CORE_VERBS } from '../../../engine/plugin-host/definition-checks.ts'
import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'

interface Verb {
  readonly name: string
  readonly command: Command
}

/** `put`, `member add` …: all that can be run. */
function verbs(): Verb[] {
  const leaves = (command: Command, above: string): Verb[] => {
    const name = `${above}${command.name()}`
    if (command.commands.length === 0) return [{ name, command }]
    return command.commands.flatMap((inner) => leaves(inner, `${name} `))
  }
  return createProgram().command.commands.flatMap((verb) => leaves(verb, ''))
}

const source = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
const page = source('docs/cli.md')
/** What stands in the table of verbs, by verb. */
const rows = page
  .slice(page.indexOf('\n## Verbs\n'), page.indexOf('\n## Exit codes\n'))
  .split('\n')
  .filter((line) => line.startsWith('| `'))

/** Of the rows, the one that shows the verb at the beginning of a piece of code in its first cell. */
const rowOf = (name: string): string | undefined =>
  rows.find((row) => new RegExp(`\`${name}(?:[ \`…])`).test(row.split(' | ')[0]!))

test('every verb is in the table of docs/cli.md, with its options', () => {
  const missing: string[] = []
  for (const { name, command } of verbs()) {
    const row = rowOf(name)
    if (row === undefined) missing.push(name)
    for (const { long } of command.options)
      if (row?.includes(long!) === false) missing.push(`${name} ${long}`)
  }
  assert.deepEqual(missing, [])
})

test('the names of verbs that plugins may not use are those of the command itself', () => {
  const own = createProgram().command.commands.map((verb) => verb.name())
  assert.deepEqual([...CORE_VERBS].toSorted(), [...own, 'help'].toSorted())
  const flags = createProgram().command.options.map(({ long }) => long!.slice(2))
  assert.deepEqual([...CORE_FLAGS].toSorted(), [...flags, 'help'].toSorted())
})

test('the help of a verb says where the options of every verb are', () => {
  for (const { name, command } of verbs()) {
    let said = ''
    command.configureOutput({ writeOut: (text) => (said += text) }).outputHelp()
    assert.match(said, /and those of every verb, such as -o .*: npx --no-install concord-kv help$/m, name)
  }
})

test('every help page fits into 80 columns, and every verb has a sentence', async () => {
  const { command: program } = createProgram()
  for (const verb of await verbsOfPlugins(new Cli({}), 'built in'))
    addPluginVerb(program, verb, async () => {})
  const pages = [program]
  let said = ''
  for (const command of pages) {
    pages.push(...command.commands)
    command.configureOutput({ writeOut: (text) => (said += text) }).outputHelp()
    assert.match(command.createHelp().subcommandDescription(command), /^[A-Z].*\.$/s, command.name())
  }
  assert.deepEqual(
    said.split('\n').filter((line) => line.length > 80),
    [],
  )
  assert.doesNotMatch(said, /Verbs: /, 'a built-in family has a summary')
})

test('a verb of a plugin has its own help, even if its second word is a built-in verb', async (t) => {
  const run = commands(t, await temporary(t))
  for (const line of ['backup list --help', 'help audit export', 'cache get -h']) {
    const { code, stdout } = await run(line.split(' '))
    assert.equal(code, 0, line)
    assert.match(stdout, /^Usage: concord (?:backup list|audit export|cache get) /, line)
  }
})

test('the word help after a verb is an argument', async (t) => {
  const run = commands(t, await temporary(t))
  for (const word of ['get', 'other'])
    assert.match((await run(['lock', 'help', '--', 'echo', word])).stderr, /^CANNOT_CONNECT: /, word)
})

test('after an unknown outcome the advice has only options that the verb has', () => {
  const known = verbs()
  for (const retryable of [true, false]) {
    const error = new ConcordError('TIMEOUT', 'too late', { outcome: 'unknown', retryable })
    for (const { name, command } of known) {
      const sentence = sentenceOf(error, { verb: name })
      const options = command.options.map(({ long }) => long)
      for (const [flag] of sentence.matchAll(/(?<!npx )--[a-z-]+/g)) {
        assert.ok(options.includes(flag), `${name}: ${sentence}`)
      }
      const [, advised] = /npx --no-install concord-kv ((?:[a-z]+ ?)+)/.exec(sentence) ?? []
      const first = known.find((verb) => advised?.startsWith(verb.name))
      assert.ok(advised === undefined || first !== undefined, `${name}: ${sentence}`)
    }
  }
  const lost = new ConcordError('TIMEOUT', 'too late', { outcome: 'unknown', retryable: true })
  assert.match(
    sentenceOf(lost, { verb: 'member remove' }),
    /members shows whether it happened; it is safe to run the same command again/,
  )
  assert.match(sentenceOf(lost, { verb: 'put' }), /with the same --request-id/)
  assert.doesNotMatch(sentenceOf(lost), /Try:/, 'nobody knows what a verb of a plugin does')
})

test('after an unknown outcome of del, the advice also covers --prefix', () => {
  const error = new ConcordError('TIMEOUT', 'too late', { outcome: 'unknown', retryable: false })
  assert.match(sentenceOf(error, { verb: 'del', key: 'a/' }), /With --prefix, run the same command again/)
})

test('after an unknown outcome the advice is to ask the same node', () => {
  const targetFlags = targetFlagsOf({ endpoint: ['https://n1:4000'], cacert: 'ca.pem', tokenFile: 'token' })
  assert.equal(targetFlags, ' --endpoint https://n1:4000 --cacert ca.pem --token-file token')
  const error = new ConcordError('TIMEOUT', 'too late', { outcome: 'unknown', retryable: false })
  for (const { name } of verbs()) {
    const sentence: string = sentenceOf(error, { verb: name, targetFlags })
    const advised: string | undefined = /npx --no-install concord-kv [^;]*/.exec(sentence)?.[0]
    assert.ok(advised?.includes(targetFlags) ?? true, `${name}: ${advised}`)
  }
  for (const code of ['STOPPED', 'PLUGIN_UNKNOWN', 'PLUGIN_NOT_ENABLED', 'SNAPSHOT_TOO_OLD'] as const) {
    assert.ok(
      sentenceOf(new ConcordError(code, 'no'), { verb: 'list', targetFlags }).includes(targetFlags),
      code,
    )
  }
  // A node that is not ready refuses other verbs, too.
  assert.doesNotMatch(
    sentenceOf(new ConcordError('NOT_READY', 'no'), { verb: 'status', targetFlags, hasEndpointFlag: true }),
    /status --endpoint/,
  )
})

const IS_WINDOWS = process.platform === 'win32'
/** Commands for a POSIX shell, as they are printed on this system. */
const here = (text: string): string =>
  IS_WINDOWS
    ? text.replaceAll("'", '"').replaceAll('"\\""', "'").replace(/^mv /, 'move ').replace(' && ', ', then: ')
    : text

function assertSuggests(sentence: string, expected: string): void {
  assert.ok(sentence.includes(here(expected)), sentence)
}

test('suggested commands run as they are printed: with the key, and quoted for a shell', () => {
  const targetFlags = targetFlagsOf({ data: '/srv/my data' })
  const late = new ConcordError('TIMEOUT', 'too late', { outcome: 'unknown', retryable: false })
  const after = (verb: string): string => sentenceOf(late, { verb, key: "it's", targetFlags })
  assertSuggests(after('put'), "Try: npx --no-install concord-kv get 'it'\\''s' --data '/srv/my data' to see")
  assertSuggests(after('touch'), "Try: npx --no-install concord-kv ttl 'it'\\''s' --data")
  const old = new ConcordError('SNAPSHOT_TOO_OLD', 'no', { details: { cursor: 'a b' } })
  assertSuggests(
    sentenceOf(old, { verb: 'list', targetFlags }),
    "npx --no-install concord-kv list --after 'a b' --data '",
  )
})

test('every command that a message names exists', () => {
  const first = new Set(verbs().map(({ name }) => name.split(' ')[0]!))
  const ofPlugins = [
    'token',
    'role',
    'watch',
    'can-i',
    'backup (?:create|list|verify|restore|upload|download)',
  ]
  const bare = new RegExp(`[\`'"(]concord (?:${[...first, ...ofPlugins].join('|')})\\b`)
  const files = globSync('{core,engine,runtime,plugins}/**/*.ts', {
    cwd: fileURLToPath(new URL('../../../', import.meta.url)),
  })
  let found = 0
  for (const path of files) {
    // Descriptions of options name a verb, and advise nothing.
    if (path.endsWith(join('config', 'schema.ts'))) continue
    const code = source(path).replaceAll(/^\s*(?:\/?\*|\/\/).*$/gm, '')
    assert.doesNotMatch(code, bare, `${path}: without npx --no-install concord-kv`)
    for (const [, words] of code.matchAll(
      /(?:npx --no-install concord-kv|\$\{COMMAND\}) ([a-z]+(?: [a-z]+)?)/g,
    )) {
      const isKnown = first.has(words!.split(' ')[0]!) || /^(?:help|token|backup)/.test(words!)
      assert.ok(isKnown, `${path}: ${words}`)
      found++
    }
  }
  assert.ok(found > 30, String(found))
})

test('errors that name options of the API name the flags here', () => {
  const said = (code: 'CANNOT_CONNECT' | 'CHANGE_REFUSED', message: string) =>
    sentenceOf(new ConcordError(code, message, { retryable: false }))
  const dial = source('runtime/client/dial-http.ts').match(
    /give the certificate of that authority[^}]*?text/,
  )![0]
  assert.match(said('CANNOT_CONNECT', dial.replaceAll('\\', '')), / by --cacert FILE\.$/)
  const last = source('plugins/auth/last-admin.ts').match(/`force` does it[^']*/)![0]
  assert.match(said('CHANGE_REFUSED', last), /--force does it anyway\.$/)
  const locked = new ConcordError('DIRECTORY_LOCKED', 'no')
  assert.match(sentenceOf(locked, { verb: 'dev' }), /Try: --dir PATH/)
})

test('`option: true` becomes a flag only if the verb has that flag', () => {
  const said = (message: string, ...flags: string[]) =>
    sentenceOf(new ConcordError('INVALID_ARGUMENT', message), { flags }).replace('INVALID_ARGUMENT: ', '')
  assert.equal(said('use all: true, or dryRun: true', '--all', '--dry-run'), 'use --all, or --dry-run.')
  for (const text of ['use force: true.', 'found "all: true".', 'write { all: true }.', 'set a.all: true.']) {
    assert.equal(said(text, '--all'), text)
  }
})

test('the advice for diverged data can be run as it is printed', () => {
  const error = new ConcordError('DIVERGED', 'no')
  const where = { verb: 'start', dir: '/srv/my data', targetFlags: ' --config c.json' }
  const command = here("mv '/srv/my data' '/srv/my data.diverged' && npx --no-install concord-kv start")
  assert.ok(sentenceOf(error, where).endsWith(`Try: ${command} --config c.json`))
  assert.ok(
    sentenceOf(error, { ...where, verb: 'fsck' }).endsWith(
      `Try: ${command} --data ${here("'/srv/my data'")}`,
    ),
  )
})
