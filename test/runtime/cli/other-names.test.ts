// Verbs and options by the names that other tools give them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { temporary } from '../../support/node.ts'
import { commands } from '../../support/cli/command.ts'

test('names from other tools get a suggestion', async (t) => {
  const run = commands(t, await temporary(t))
  const cases: [args: string[], says: RegExp][] = [
    [['help', 'set'], /^USAGE: unknown verb "set"\. Did you mean "put"\?/],
    [['ls', '--help'], /unknown verb "ls"\. Did you mean "list"\?/],
    [['incr', 'a'], /Did you mean "txn"\?/],
    [['wacth', 'a'], /Did you mean "watch"\?/],
    [['restore', 'x.backup'], /Did you mean "backup"\?/],
    [['put', 'a', '1', '--ex', '5'], /Did you mean --ttl, such as 30s\?/],
    [['put', 'a', '1', '--nx'], /Did you mean --if-absent\?/],
    [['list', '--prefix', 'a'], /PREFIX is an argument: write only its value/],
    [['get', '-a'], /unknown option '-a'\. Write -- before values that start with a hyphen/],
    [['get', 'a', '--endpoint', 'localhost:4000'], /--endpoint: found .* Write "http:\/\/localhost:4000"/],
  ]
  for (const [args, says] of cases) {
    const { code, stdout, stderr } = await run(args)
    assert.deepEqual([code, stdout], [2, ''], args.join(' '))
    assert.match(stderr, says)
  }
})

test('the help lists the verbs of plugins, also of those that are off', async (t) => {
  const { stdout } = await commands(t, await temporary(t))(['help'])
  assert.match(stdout, /^Plugins that are off in the config here:\n(?: {2}.*\n)* {2}watch \[prefix\]/m)
})

test('no id starts with a hyphen, as an option does', () => {
  const ids = Array.from({ length: 2000 }, () => systemPorts.entropy.id())
  assert.deepEqual(
    ids.filter((id) => !/^\w[\w-]{20}$/.test(id)),
    [],
  )
})
