// How long a program with a lazy client lives.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'

const SCRIPT = `
import { connect } from ${JSON.stringify(new URL('../../../dist/runtime/index.js', import.meta.url).href)}
const clients = await Promise.all(process.argv.slice(2).map((target) => connect(target, { lazy: true })))
for (const db of clients) console.log(await db.get('k', { timeoutMs: 500 }).catch(({ code }) => code))
`

test('a lazy client without a node keeps its process alive only while a call waits', async (t) => {
  const dir = await temporary(t)
  const program = join(dir, 'program.mjs')
  await writeFile(program, SCRIPT)
  const [port] = await freePorts(1)
  const targets = [join(dir, 'data'), `http://127.0.0.1:${port}`]
  const options = { env: cleanEnvironment(), timeout: 60_000 }
  const { stdout } = await promisify(execFile)(process.execPath, [program, ...targets], options)
  assert.equal(stdout, 'CANNOT_CONNECT\nCANNOT_CONNECT\n')
})
