// The recipe for jobs in docs/guides/from-redis.md, unchanged and with the built package.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { cleanEnvironment } from '../../../support/cli/command.ts'
import { startPostgres } from '../../../support/postgres.ts'

const root = new URL('../../../../', import.meta.url)

test('BullMQ runs a job beside Concord, in an empty database and again in the same one', async (t) => {
  const page = readFileSync(new URL('docs/guides/from-redis.md', root), 'utf8')
  const [, program, output] = /^```js jobs\.mjs\n([^]*?)^```\n\n```text\n([^]*?)^```/m.exec(page)!
  const server = await startPostgres()
  t.after(() => server.close())
  for (const database of ['empty', 'used']) {
    const { stdout, stderr } = await promisify(execFile)(
      process.execPath,
      ['--input-type=module', '--eval', program!],
      {
        cwd: root,
        env: cleanEnvironment({ DATABASE_URL: server.url }),
        signal: t.signal,
      },
    )
    assert.equal(stdout, output, `${database} database: ${stdout}${stderr}`)
  }
})
