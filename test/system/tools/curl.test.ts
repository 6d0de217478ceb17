// The examples of the pages for users: every line with curl is run in a shell, in the order of the page, on a
// node that `concord start` runs; the text block after them has their output.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { cleanEnvironment, commands, startNode } from '../../support/cli/command.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const run = promisify(execFile)
const TOKEN = `sk_concord_${'t'.repeat(43)}`

interface Line {
  readonly command: string
  readonly prints: string | undefined
}

/** A text block after a shell block has one line for each curl. */
function linesOf(markdown: string): Line[] {
  const blocks = [...markdown.matchAll(/^```(\w*).*\n([^]*?)^```$/gm)]
  return blocks.flatMap(([, language, text = ''], at) => {
    const curls = text.split('\n').filter((line) => line.startsWith('curl '))
    if (language !== 'sh' || curls.length === 0) return []
    const [, next, answers = ''] = blocks[at + 1] ?? []
    const printed = next === 'text' ? answers.trimEnd().split('\n') : []
    return curls.map((command, which) => ({ command, prints: printed[which] }))
  })
}

interface At {
  readonly address: string
  readonly cwd: string
}

async function nodeOf(t: TestContext, cwd: string, env: Readonly<Record<string, string>> = {}): Promise<At> {
  const node = await startNode(t, cwd, [], {
    CONCORD_PLUGINS_HTTP: 'true',
    CONCORD_HTTP_LISTEN_PORT: '0',
    CONCORD_TIMEOUT_MS: '60000',
    ...env,
  })
  const [, port] = / https?:\/\/127\.0\.0\.1:(\d+) /.exec(await node.ready) ?? []
  assert.ok(port !== undefined)
  return { address: `localhost:${port}`, cwd }
}

/** As on the page: with certificates from `concord tls`, in the directory of the config. */
async function tlsNodeOf(t: TestContext): Promise<At> {
  const cwd = await temporary(t)
  const concord = commands(t, cwd)
  assert.equal((await concord(['tls', 'init'])).code, 0)
  assert.equal((await concord(['tls', 'issue', 'n1', '--san', 'localhost', '127.0.0.1'])).code, 0)
  const plugins = { http: { tls: { cert: 'tls/n1.pem', key: 'tls/n1.key' } } }
  await writeFile(join(cwd, 'concord.config.json'), JSON.stringify({ plugins }))
  return nodeOf(t, cwd)
}

async function paste(line: string, { address, cwd }: At): Promise<string> {
  assert.ok(line.includes('localhost:4000'), `${line}: is not about the node that the page has started`)
  // Unchanged, except for the port, the progress bar, and a proxy of this machine.
  const quiet = `curl() { command curl --silent --show-error --noproxy '*' "$@"; }; `
  const env = cleanEnvironment({ CONCORD_TOKEN: TOKEN })
  const pasted = quiet + line.replaceAll('localhost:4000', address)
  const { stdout } = await run('bash', ['-c', pasted], { env, cwd })
  return stdout.trimEnd()
}

describe('the lines with curl', () => {
  for (const [page, least, env] of [
    ['docs/http.md', 8, {}],
    ['docs/auth.md', 1, { CONCORD_PLUGINS_AUTH: 'true', CONCORD_BOOTSTRAP_TOKEN: TOKEN }],
  ] as const) {
    test(`in ${page} have the output on the page`, async (t) => {
      const lines = linesOf(readFileSync(new URL(`../../../${page}`, import.meta.url), 'utf8'))
      assert.ok(lines.length >= least)
      const at = await nodeOf(t, await temporary(t), env)
      let withTls: At | undefined
      if (page === 'docs/auth.md') await greet(at.address)
      for (const { command, prints } of lines) {
        assert.ok(prints !== undefined, `${page}: what does this print? ${command}`)
        const node = command.includes('https://') ? (withTls ??= await tlsNodeOf(t)) : at
        assert.equal(withoutFractions(await paste(command, node)), withoutFractions(prints), command)
      }
    })
  }
})

/** The rest of a time to live is another one at each run. */
const withoutFractions = (text: string): string => text.replaceAll(/"ttl":\d+(?:\.\d+)?/g, '"ttl":…')

/** The page does this with `concord put`, as soon as the first token exists. */
async function greet(at: string): Promise<void> {
  const headers = { authorization: `Bearer ${TOKEN}`, 'content-type': 'application/json' }
  const body = JSON.stringify({ value: 'hello' })
  await until('a put succeeds', async () => {
    const { status } = await fetch(`http://${at}/api/v1/kv/greeting`, { method: 'PUT', headers, body })
    return status === 200
  })
}
