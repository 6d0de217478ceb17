/** The application of docs/guides/nestjs.md, compiled in a project of its own and run in two processes. */
import assert from 'node:assert/strict'
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type IncomingMessage, request } from 'node:http'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { connect } from 'concord-kv'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { busyClients } from './busy-clients.ts'
import { root } from './linked-project.ts'
import { compileExample, example } from './nestjs-project.ts'

interface Instance {
  readonly child: ChildProcess
  readonly url: string
  readonly ended: Promise<unknown[]>
  output(): string
}

/** Edits of the copy. On a busy machine a takeover can outlast a call, a drain and the TTL of a run. */
const LONGER_LIMITS = [
  ['src/concord.module.ts', 'shared: true,', 'shared: true, timeoutMs: 60_000,'],
  ['src/main.ts', 'drain(server, 10_000)', 'drain(server, 60_000)'],
  ['src/report.service.ts', 'timeZone:', 'ttl: 120, timeZone:'],
] as const

async function start(t: TestContext, cwd: string): Promise<Instance> {
  const env = cleanEnvironment({ PORT: '0', REPORT_CRON: '* * * * * *', NO_COLOR: '1' })
  const child = spawn(process.execPath, ['dist/main.js'], { cwd, env })
  const ended = once(child, 'close')
  atEnd(t, async () => {
    child.kill('SIGKILL')
    await ended
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const urlOf = () => /^listening at (\S+)\n/m.exec(output)?.[1]
  await until('the application listens or ends', () => urlOf() !== undefined || child.exitCode !== null)
  return { child, url: urlOf() ?? assert.fail(output), ended, output: () => output }
}

/** The planned times, in ms, for which the process has run the job. */
const reportsOf = (instance: Instance): number[] =>
  [...instance.output().matchAll(/stored the report of (\S+Z)/g)].map(([, time]) => Date.parse(time!))

test('the guide shows the files of the example as they are', () => {
  const guide = readFileSync(join(root, 'docs/guides/nestjs.md'), 'utf8')
  const blocks = [...guide.matchAll(/^```ts ?(.*)\n([^]*?)^```$/gm)]
  assert.ok(blocks.length > 0)
  for (const [, file, text] of blocks) assert.equal(text, readFileSync(join(example, file!), 'utf8'), file)
})

test('two processes of the NestJS application', { timeout: 600_000 }, async (t) => {
  const dir = await temporary(t)
  compileExample(dir, LONGER_LIMITS)
  // The first process runs the node.
  const first = await start(t, dir)
  const second = await start(t, dir)
  const post = (at: Instance, path: string) => fetch(`${at.url}/${path}`, { method: 'POST' })

  await t.test('share the cache', async () => {
    const prices = { tea: 3, computedBy: first.child.pid }
    assert.deepEqual(await (await fetch(`${first.url}/prices`)).json(), prices)
    // The interceptor stores a response after it has been sent.
    const db = await connect(join(dir, 'data'), { timeoutMs: 60_000 })
    atEnd(t, () => db.close())
    await until(
      'the response is stored',
      async () => (await db.cache('nest').get('keyv/nest//prices')) !== undefined,
    )
    assert.deepEqual(await (await fetch(`${second.url}/prices`)).json(), prices)
  })

  await t.test('share a limit, and block for longer than its window', async () => {
    const answers = await Promise.all(
      Array.from({ length: 12 }, (_, n) => post(n % 2 ? first : second, 'login')),
    )
    const headers = (status: number, name: string) =>
      answers.filter((answer) => answer.status === status).map((answer) => Number(answer.headers.get(name)))
    assert.deepEqual(
      headers(201, 'X-RateLimit-Remaining').sort((a, b) => a - b),
      [0, 1, 2, 3, 4],
    )
    const waits = headers(429, 'Retry-After')
    assert.equal(waits.filter((seconds) => seconds > 3000 && seconds <= 3600).length, 7, String(waits))
  })

  await t.test(
    'finish a request that is in progress at SIGTERM, and those of keep-alive clients',
    async () => {
      await until('the job has run twice', () => [first, second].flatMap(reportsOf).length >= 2)
      const headers = { 'Content-Type': 'application/json', Expect: '100-continue' }
      const order = request(`${first.url}/orders`, { method: 'POST', headers, agent: false })
      await once(order, 'continue')
      // A path without a route, which the throttler does not count.
      const clients = await busyClients(first.url, 404)
      first.child.kill('SIGTERM')
      const isRefused = () =>
        fetch(first.url, { method: 'HEAD' }).then(
          () => false,
          () => true,
        )
      await until('the server takes no more connections', isRefused)
      await clients.resume()
      const [response] = (await once(order.end('{}'), 'response')) as [IncomingMessage]
      assert.equal(response.resume().statusCode, 201)
      assert.deepEqual(await first.ended, [0, null])
      assert.equal((await post(second, 'login')).status, 429)
    },
  )

  await t.test('run the job once for each planned time, also after one has ended', async () => {
    const before = reportsOf(second).length
    await until('the second process runs the job', () => reportsOf(second).length > before)
    second.child.kill('SIGTERM')
    await second.ended
    const times = [first, second].flatMap(reportsOf).sort((a, b) => a - b)
    assert.deepEqual(
      times,
      times.map((_, n) => times[0]! + n * 1000),
    )
  })

  await t.test('close the store, and log no error', async () => {
    // A node that was not closed would have left the address of its socket behind.
    await assert.rejects(connect(join(dir, 'data')), /no node runs on .*, though there is data/)
    for (const instance of [first, second])
      assert.doesNotMatch(instance.output(), /ERROR|"level":(?:50|"error")/)
  })
})
