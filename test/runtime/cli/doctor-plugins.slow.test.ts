// What `concord doctor` shows of plugins: the trouble that they report, and the certificate of HTTP.

import assert from 'node:assert/strict'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { commands } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { diagnosis } from './diagnosis.ts'

test('doctor warns of the trouble that a plugin reports, while that lasts', async (t) => {
  const cwd = await temporary(t)
  let trouble: string | null = 'the relay does not answer'
  const acme = definePlugin({
    name: 'acme',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.reports(() => ({ trouble })),
  })
  const dir = join(cwd, 'backups')
  const db = await fileNode(t, cwd, {
    use: [acme],
    plugins: { acme: true, backup: { dir } } as never,
  })
  await rm(dir, { recursive: true, force: true })
  await writeFile(dir, '')
  await assert.rejects(db.backup.create())
  const run = commands(t, cwd)
  const during = await diagnosis(run, 0)
  assert.partialDeepStrictEqual(during['acme trouble'], { result: 'warning', found: trouble })
  assert.match(during['backup trouble']!.found, /last backup .* failed/)
  trouble = null
  await rm(dir)
  await db.backup.create()
  assert.deepEqual(
    Object.keys(await diagnosis(run, 0)).filter((check) => check.endsWith('trouble')),
    [],
  )
})

test('doctor checks the certificate of HTTP, in a config file and on a running node', async (t) => {
  const cwd = await temporary(t)
  const run = commands(t, cwd)
  const check = async (code: number) => (await diagnosis(run, code))['http certificate']!
  await run(['tls', 'init'])
  await run(['tls', 'issue', 'n1', '--days', '2'])
  const tls = { cert: join(cwd, 'tls/n1.pem'), key: join(cwd, 'tls/n1.key') }
  const plugins = { http: { port: 0, tls } }
  const db = await fileNode(t, cwd, { plugins })
  assert.match((await check(0)).found, /in [12] days/)
  await db.close()
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify({ plugins }))
  assert.equal((await check(0)).result, 'warning')
  await run(['tls', 'issue', 'n1', '--yes'])
  assert.equal((await check(0)).result, 'ok')
  await rm(tls.key)
  assert.match((await check(9)).found, /n1\.key cannot be read/)
})
