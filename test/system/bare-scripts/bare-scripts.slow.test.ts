// Every method that waits, in a process that nothing else keeps alive. Without top-level await, such a process exits with 0 in
// the middle of a call that fails to hold it. The scripts never close their store, so background work must let them exit.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { builtins } from '../../../plugins/index.ts'
import { type Concord, type Config, open } from '../../../runtime/index.ts'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { variants } from '../../support/repeats.ts'
import { until } from '../../support/until.ts'
import { SCENARIOS, configOf } from './scenarios.ts'

const urlOf = (path: string): string => JSON.stringify(new URL(path, import.meta.url).href)

interface Script {
  output: string
  /** Undefined while it runs. */
  exitCode?: number | null
}

function startScript(t: TestContext, dir: string, body: string): Script {
  const source = `
    import { connect, open } from ${urlOf('../../../dist/runtime/index.js')}
    import { SCENARIOS } from ${urlOf('./scenarios.ts')}
    async function main() { ${body} }
    main().then(() => console.log('done'))`
  const file = join(dir, 'script.mjs')
  writeFileSync(file, source)
  const child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', file], {
    cwd: dir,
    env: cleanEnvironment(),
  })
  const script: Script = { output: '' }
  const closed = once(child, 'close').then(() => (script.exitCode = child.exitCode))
  atEnd(t, () => (child.kill('SIGKILL'), closed))
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (script.output += chunk))
  return script
}

async function assertEnds(script: Script, output: string): Promise<void> {
  await until('the script has exited', () => script.exitCode !== undefined)
  assert.deepEqual(script, { output, exitCode: 0 })
}

async function opened(t: TestContext, config: Config): Promise<Concord> {
  const db = await open(config)
  atEnd(t, () => db.close())
  return db
}

test('every method and every stream of a built-in plugin has a scenario', () => {
  const declared = Object.values(builtins).flatMap(({ operations = {}, methods }) => [
    ...Object.keys(operations).filter((name) => operations[name] === 'stream'),
    ...(methods?.names ?? []).flatMap(
      (name) => methods?.handles?.[name]?.map((own) => `${name}.${own}`) ?? name,
    ),
  ])
  assert.ok(declared.includes('locks.wait') && declared.includes('cache.get'))
  assert.deepEqual(
    declared.filter((name) => !SCENARIOS.has(name)),
    [],
  )
})

/** A thread is called through a client, like `connect()`, and costs the most to start. Other scenarios get one before a release. */
const ALWAYS_ON_THREAD = [
  'entries',
  'audit.query',
  'backup.restore',
  'cache.getOrSet',
  'schedule',
  'subscribe',
]

function kindsFor(name: string): readonly string[] {
  // With `shared`, the process also serves its own streams, and reads them ahead.
  if (/^(?:lock|watch)/.test(name)) return ['open', 'connect', 'thread', 'shared']
  return ALWAYS_ON_THREAD.includes(name)
    ? ['open', 'connect', 'thread']
    : variants(['open', 'connect'], ['thread'])
}

describe('a bare script finishes its call, and then exits', { concurrency: 2 }, () => {
  for (const [name, scenario] of SCENARIOS) {
    for (const kind of kindsFor(name)) {
      test(`${name}, with ${kind}`, async (t) => {
        const dir = await temporary(t)
        const config = configOf(dir, scenario)
        if (kind === 'connect') await opened(t, config)
        const opening =
          kind === 'connect'
            ? `connect('./data', { timeoutMs: 60_000 })`
            : `open(${JSON.stringify({ ...config, thread: kind === 'thread', shared: kind === 'shared' })})`
        await assertEnds(
          startScript(t, dir, `await SCENARIOS.get('${name}').run(await ${opening})`),
          'done\n',
        )
      })
    }
  }
})

test('the stream of any plugin keeps its reader alive, whatever it waits for', async (t) => {
  const body = `
    const operations = (operation) => ({
      ticks: operation({
        summary: 'one late tick', effect: 'read', access: 'public', stream: true,
        async *run() { yield await new Promise((resolve) => setTimeout(resolve, 200, 'tick').unref()) },
      }),
    })
    const use = [{ name: 'ticker', version: '1.0.0', apiVersion: 1, operations, setup() {} }]
    const db = await open({ storage: 'memory', log: { level: 'silent' }, use, plugins: { ticker: true } })
    for await (const tick of db.ticks()) console.log(tick)`
  await assertEnds(startScript(t, await temporary(t), body), 'tick\ndone\n')
})

test('an observer of a leader keeps its process alive when its node has lost history', async (t) => {
  const dir = await temporary(t)
  const [data, copy] = [join(dir, 'data'), join(dir, 'copy')]
  const config = configOf(dir, SCENARIOS.get('observeLeader')!)
  await (await opened(t, config)).close()
  await cp(data, copy, { recursive: true })
  const first = await opened(t, config)
  for (let count = 0; count < 20; count++) await first.increment('lost')
  const body = `
    const db = await connect('./data', { timeoutMs: 60_000 })
    const { promise, resolve } = Promise.withResolvers()
    const observer = await db.observeLeader('primary', { onChange: ({ leader }) => leader && resolve(leader.value) })
    console.log('observing')
    console.log(await promise)
    await observer.close()`
  const script = startScript(t, dir, body)
  await until('the script observes', () => script.output !== '')
  await first.close()
  await rm(data, { recursive: true })
  await cp(copy, data, { recursive: true })
  await (await opened(t, config)).elect('primary', { value: 'next' })
  await assertEnds(script, 'observing\nnext\ndone\n')
})
