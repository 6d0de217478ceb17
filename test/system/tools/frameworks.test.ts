/**
 * The programs of docs/guides/frameworks.md for NestJS, Apollo Server and GraphQL Yoga. Each runs in two processes, which are
 * members of a cluster of four. The test runs the other two members, and closes them to take away the majority.
 * Nuxt is too large to install, so its config is tested with unstorage alone.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, open } from 'concord-kv'
import mountedDriver, { type MountOptions } from 'concord-kv/adapters/unstorage'
import { createStorage } from 'unstorage'
import { cleanEnvironment } from '../../support/cli/command.ts'
import { LONG_TIMEOUT } from '../../support/deadlines.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { poll } from '../chaos/poll.ts'
import { type Edit, editFiles, linkPackages, root } from './linked-project.ts'
import { compileExample } from './nestjs-project.ts'

/** The deadline of the instances' calls. A request that takes this long has waited for it. */
const DEADLINE_MS = 8000
/** A start of NestJS takes 3 CPU seconds, and four instances start at once beside the other stages of the gate. */
const START_MS = 180_000
/** The pause between requests during the outage, which only saves CPU time. */
const REQUEST_GAP_MS = 1000
/** The length of the list. Yoga tags its response with each product. */
const PRODUCTS = 350

/** The application's database. Each load appends a random id to the name, so two equal answers prove a cache hit. */
const DATABASE = `
import { randomUUID } from 'node:crypto'
import { readFile, writeFile } from 'node:fs/promises'

export async function listProducts() {
  const name = await readFile('name.txt', 'utf8') + ' ' + randomUUID()
  return Array.from({ length: ${PRODUCTS} }, (_, n) => ({ id: String(n + 1), name }))
}

export async function renameProduct(id = '', name = '') {
  await writeFile('name.txt', name)
  return { id, name }
}
`

type Products = readonly { readonly name: string }[]

interface Program {
  /** Writes the project, and returns its main file. */
  build(dir: string): string
  /** Each `page` has the same products, but a cache key of its own. */
  list(url: string, page: string): Promise<Products>
  /** Renames the last product. */
  rename(url: string, name: string): Promise<unknown>
}

function copyFromGuide(dir: string, file: string): void {
  const guide = readFileSync(join(root, 'docs/guides/frameworks.md'), 'utf8')
  const block = [...guide.matchAll(/^```[jt]s (.*)\n([^]*?)^```$/gm)].find(([, name]) => name === file)
  writeFileSync(join(dir, file), block?.[2] ?? assert.fail(`the guide lacks ${file}`))
}

async function request<T>(method: string, url: string, body?: object): Promise<T> {
  const response = await fetch(url, {
    method,
    headers: { 'Content-Type': 'application/json', Connection: 'close' },
    body: body === undefined ? null : JSON.stringify(body),
  })
  const text = await response.text()
  assert.equal(response.status, 200, text)
  return JSON.parse(text) as T
}

async function graphql<T>(url: string, query: string): Promise<T> {
  const { data, errors } = await request<{ data: T; errors?: unknown }>('POST', `${url}/graphql`, { query })
  assert.equal(errors, undefined)
  return data
}

const graphqlProgram = (file: string, edits: readonly Edit[] = []): Program => ({
  build(dir) {
    for (const name of ['store.js', file]) copyFromGuide(dir, name)
    writeFileSync(join(dir, 'products.js'), DATABASE)
    editFiles(dir, edits)
    linkPackages(dir, ['@apollo', '@graphql-yoga', 'graphql-yoga'])
    return file
  },
  list: async (url, page) =>
    (await graphql<{ products: Products }>(url, `query ${page} { products { id name } }`)).products,
  rename: (url, name) => graphql(url, `mutation { rename(id: ${PRODUCTS}, name: "${name}") { id } }`),
})

const PROGRAMS: Readonly<Record<string, Program>> = {
  NestJS: {
    build(dir) {
      mkdirSync(join(dir, 'src'))
      copyFromGuide(dir, 'src/products.controller.ts')
      writeFileSync(join(dir, 'src/products.ts'), DATABASE)
      const options =
        "{ shared: true, storage: { dir: './data' }, plugins: { cache: true, coordination: true } }"
      compileExample(dir, [
        [
          'src/concord.module.ts',
          `open(${options})`,
          'open().then(async (db) => (await db.ready({ timeoutMs: 60_000 }), db))',
        ],
        ['src/concord.module.ts', ': Promise<Shared>', ''],
        [
          'src/app.module.ts',
          '@Module',
          "import { ProductsController } from './products.controller.js'\n@Module",
        ],
        ['src/app.module.ts', '[ShopController]', '[ShopController, ProductsController]'],
      ])
      return 'dist/main.js'
    },
    list: (url, page) => request('GET', `${url}/products?page=${page}`),
    rename: (url, name) => request('PUT', `${url}/products/${PRODUCTS}`, { name }),
  },
  'Apollo Server': graphqlProgram('apollo.js'),
  'GraphQL Yoga': graphqlProgram('yoga.js'),
  'GraphQL Yoga with its default TTL': graphqlProgram('yoga.js', [['yoga.js', 'ttl: 600_000, ', '']]),
}

/** Writes the config for the instances `editor` and `reader`. Returns the controls of the other two members. */
async function prepareCluster(
  t: TestContext,
  dir: string,
): Promise<Record<'start' | 'stop', () => Promise<void>>> {
  const ports = await freePorts(4)
  const members = Object.fromEntries(
    ['editor', 'reader', 'c', 'd'].map((id, n) => [id, `127.0.0.1:${ports[n]}`]),
  )
  const config = {
    cluster: { name: 'shop', members, secret: 'the secret of this test' },
    plugins: { cache: true, coordination: true },
    timeoutMs: DEADLINE_MS,
    log: { level: 'silent' },
  } as const
  writeFileSync(join(dir, 'concord.config.json'), JSON.stringify(config))
  const running: { close(): Promise<void> }[] = []
  async function start(): Promise<void> {
    for (const id of ['c', 'd'])
      running.push(await open({ ...config, node: { id }, storage: { dir: join(dir, id) } }))
  }
  async function stop(): Promise<void> {
    await Promise.all(running.splice(0).map((member) => member.close()))
  }
  atEnd(t, stop)
  return { start, stop }
}

/** Resolves when the instance listens. */
async function startInstance(
  t: TestContext,
  cwd: string,
  main: string,
  id: string,
  port: number,
  release = '1',
): Promise<{ url: string; kill: () => Promise<unknown> }> {
  const env = cleanEnvironment({
    PORT: String(port),
    RELEASE: release,
    CONCORD_NODE_ID: id,
    CONCORD_DATA_DIR: join(cwd, id),
  })
  const child = spawn(process.execPath, [main], { cwd, env })
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (chunk: Buffer) => (output += chunk.toString()))
  const ended = once(child, 'close')
  function kill(): Promise<unknown> {
    child.kill('SIGKILL')
    return ended
  }
  atEnd(t, async () => {
    await kill()
    if (child.exitCode !== null) t.diagnostic(`${id} has ended: ${output.slice(-2000)}`)
  })
  const url = `http://127.0.0.1:${port}`
  const listens = (): Promise<unknown> => {
    assert.equal(child.exitCode, null)
    return fetch(url, { method: 'HEAD' }).catch(() => undefined)
  }
  await poll(`${id} listens`, listens, START_MS)
  return { url, kill }
}

/** Waits until the member knows no leader. A leader would append the invalidation to its log, and might commit it later. */
async function untilLeaderless(dataDir: string): Promise<void> {
  const db = await connect(dataDir, LONG_TIMEOUT)
  try {
    await poll('the member has no leader', async () => (await db.status()).leader === null)
  } finally {
    await db.close()
  }
}

async function beforeDeadline<T>(call: () => Promise<T>): Promise<T> {
  const startMs = performance.now()
  const result = await call()
  const tookMs = performance.now() - startMs
  assert.ok(tookMs < 0.9 * DEADLINE_MS, `a request took ${Math.round(tookMs)} ms`)
  return result
}

async function editDuringOutage(t: TestContext, program: Program): Promise<void> {
  const dir = await temporary(t)
  const main = program.build(dir)
  writeFileSync(join(dir, 'name.txt'), 'first')
  const others = await prepareCluster(t, dir)
  await others.start()
  const ports = await freePorts(2)
  const [{ url: editor }, { url: reader, kill: killReader }] = await Promise.all([
    startInstance(t, dir, main, 'editor', ports[0]!),
    startInstance(t, dir, main, 'reader', ports[1]!),
  ])

  const read = async (url: string, page: string): Promise<string> =>
    (await program.list(url, page))[PRODUCTS - 1]!.name
  const untilShared = (page: string, name: string): Promise<unknown> =>
    poll(`both instances serve "${name}" from the cache`, async () => {
      const answer = await read(editor, page)
      return answer.startsWith(name) && answer === (await read(reader, page))
    })

  await untilShared('busy', 'first')
  await program.rename(editor, 'second')
  await untilShared('busy', 'second')
  // Nobody requests this page during the outage, so that only the invalidation can remove it, and no failed set.
  await untilShared('quiet', 'second')

  await others.stop()
  await untilLeaderless(join(dir, 'editor'))
  assert.match(await beforeDeadline(() => read(reader, 'busy')), /^second/)
  await beforeDeadline(() => program.rename(editor, 'third'))
  const editedMs = performance.now()
  await until('the outage has outlasted the deadline of the invalidation', async () => {
    for (const url of [editor, reader]) assert.match(await beforeDeadline(() => read(url, 'busy')), /^third/)
    await sleep(REQUEST_GAP_MS)
    return performance.now() - editedMs > DEADLINE_MS + 500
  })

  await others.start()
  // The editor misses until its invalidation is applied. Only from then on is the reader bound by it.
  let previous = ''
  await poll('the editor uses the cache again', async () => {
    const answer = await read(editor, 'busy')
    assert.match(answer, /^third/)
    const isHit = answer === previous
    previous = answer
    return isHit
  })
  await untilShared('busy', 'third')
  for (const url of [reader, editor]) assert.match(await read(url, 'quiet'), /^third/)

  // A deploy replaces the reader. The editor still runs the old release.
  const cached = (url: string): Promise<string> =>
    poll('the page is cached', async () => {
      const answer = await read(url, 'busy')
      return answer === (await read(url, 'busy')) && answer
    })
  await killReader()
  await startInstance(t, dir, main, 'reader', ports[1]!, '2')
  assert.notEqual(await cached(reader), await cached(editor), 'two releases share a response')
  await program.rename(editor, 'fourth')
  await poll('the edit reaches the new release', async () =>
    (await read(reader, 'busy')).startsWith('fourth'),
  )
}

// Two at a time, because each spends most of its time waiting in the outage.
describe(
  'two instances share responses within a release, and an edit during an outage or a deploy reaches both',
  { concurrency: 2 },
  () => {
    for (const [title, program] of Object.entries(PROGRAMS))
      test(title, { timeout: 600_000 }, (t) => editDuringOutage(t, program))
  },
)

interface NuxtConfig {
  readonly routeRules: Record<string, { readonly cache?: { readonly group?: string } }>
  readonly nitro: { readonly storage: { readonly cache: MountOptions } }
}

test('each build of Nuxt has its own pages, and an edit clears those of all builds', async (t) => {
  const dir = await temporary(t)
  copyFromGuide(dir, 'nuxt.config.js')
  const input = `const defineNuxtConfig = (config) => console.log(JSON.stringify(config))
    ${readFileSync(join(dir, 'nuxt.config.js'), 'utf8')}`
  /** Like `nuxt build`, which evaluates the config once and copies the result into its output. */
  const build = (): NuxtConfig =>
    JSON.parse(
      execFileSync(process.execPath, ['--input-type=module'], { input, encoding: 'utf8' }),
    ) as NuxtConfig
  const store = {
    shared: true,
    storage: { dir: join(dir, 'data') },
    plugins: { cache: true },
    log: { level: 'silent' },
  } as const

  function instanceOf({ routeRules, nitro }: NuxtConfig) {
    const storage = createStorage({
      driver: mountedDriver({ ...nitro.storage.cache, ...LONG_TIMEOUT, open: store }),
    })
    atEnd(t, () => storage.dispose())
    const key = `${routeRules['/products/**']?.cache?.group ?? 'nitro/routes'}:_:products1.json`
    return {
      get: () => storage.getItem(key),
      set: (page: string) => storage.setItem(key, page),
      clear: () => storage.clear(),
    }
  }

  const first = build()
  const [writer, reader, deployed] = [instanceOf(first), instanceOf(first), instanceOf(build())]
  await poll('the instances of one build share a page', () => writer.set('old').then(reader.get))
  assert.equal(await deployed.get(), null)
  await deployed.clear()
  assert.equal(await reader.get(), null)
  assert.ok(first.nitro.storage.cache.ttl, 'the pages of old builds never expire')
})
