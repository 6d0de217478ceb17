// `concord init --template` writes complete files, and never overwrites others.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join, sep } from 'node:path'
import { test } from 'node:test'
import { commands } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { compose } from './described.ts'
import { instruction, read } from './files.ts'

test('concord init --template', async (t) => {
  for (const template of ['compose', 'k8s', 'systemd']) {
    const cwd = await temporary(t)
    const run = commands(t, cwd)
    const { code, stdout, stderr } = await run(['init', '--template', template])
    assert.equal(code, 0, stderr)
    const { created } = JSON.parse(stdout) as { readonly created: readonly string[] }
    const names = created.map((path) => path.slice(join(cwd, 'deploy/').length).replaceAll(sep, '/'))
    for (const name of names) assert.equal(readFileSync(join(cwd, 'deploy', name), 'utf8'), read(name))

    const needed = template === 'systemd' ? [] : ['Dockerfile', instruction('COPY').split(' ')[0]!]
    if (template === 'compose') {
      const rules = /rule_files: \[(.*)\]/.exec(compose().configs.prometheus.content)![1]!.split(', ')
      needed.push(...rules.map((name) => name.replace('concord/', 'prometheus/')))
    }
    for (const name of needed) assert.ok(names.includes(name), `${template}: ${name}`)

    const again = await run(['init', '--template', template])
    assert.equal(again.code, 2)
    assert.match(again.stderr, /^ALREADY_THERE: .* exists already; nothing was written/)
  }
  const { code, stderr } = await commands(t, await temporary(t))(['init', '--template', 'helm'])
  assert.equal(code, 2)
  assert.match(stderr, /compose, k8s, systemd/)
})
