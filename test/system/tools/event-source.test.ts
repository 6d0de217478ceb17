// A watch with the EventSource of a browser, from a page of another origin: the example in docs/http.md, a
// restart of the node, and a ticket instead of a token.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import { type Concord, type Config, open } from '../../../runtime/index.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { browse, type Page } from './browser.ts'

/** Serves one page, at its own origin. */
async function serve(t: TestContext): Promise<{ readonly origin: string; show(html: string): void }> {
  let page = ''
  const server = createServer((_request, response) => {
    response.setHeader('content-type', 'text/html; charset=utf-8').end(`<!doctype html>${page}`)
  })
  atEnd(t, async () => {
    server.close()
    server.closeAllConnections()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { origin, show: (html) => void (page = html) }
}

interface World {
  readonly page: Page
  readonly url: string
  readonly db: Concord
  /** Closes the node, and opens it again at the same address. */
  restart(): Promise<Concord>
}

async function world(
  t: TestContext,
  html: (url: string) => string,
  plugins: Config['plugins'] = {},
): Promise<World> {
  const dir = await temporary(t)
  const { origin, show } = await serve(t)
  const port = (await freePorts(1))[0]!
  const start = (): Promise<Concord> =>
    open({
      storage: { dir: `${dir}/data` },
      log: { level: 'silent' },
      timeoutMs: 60_000,
      plugins: { http: { port, corsOrigins: [origin] }, 'event-stream': true, ...plugins },
    })
  let db = await start()
  atEnd(t, () => db.close())
  const url = db.plugin('http').url!
  show(html(url))
  const page = await browse(t)
  await page.open(origin)
  await until('the page is loaded', () => page.evaluate<boolean>('document.readyState === "complete"'))
  const restart = async (): Promise<Concord> => {
    await db.close()
    return (db = await start())
  }
  return { page, url, db, restart }
}

/** Opens an `EventSource` in the page, which records all events. */
const listen = (page: Page, url: string): Promise<void> =>
  page.evaluate(`{
    const heard = (globalThis.heard = [])
    globalThis.source = new EventSource(${JSON.stringify(url)})
    source.onmessage = ({ data }) => heard.push(...JSON.parse(data).changes.map(({ key }) => key))
    for (const type of ['bye', 'refused', 'error', 'open']) source.addEventListener(type, () => heard.push(type))
    undefined
  }`)

const heard = (page: Page): Promise<string[]> => page.evaluate('heard')

test('the example in docs/http.md follows its keys, and a page continues after a restart of the node', async (t) => {
  const markdown = readFileSync(new URL('../../../docs/http.md', import.meta.url), 'utf8')
  const [, example] = /^```html\n([^]*?)^```$/m.exec(markdown)!
  const { page, url, db, restart } = await world(t, (at) => example!.replace('http://localhost:4000', at))
  const shown = (): Promise<string[]> =>
    page.evaluate(`[...document.querySelectorAll('#flags li')].map((item) => item.textContent)`)
  await db.put('flags/a', 'on')
  await until('the page shows the change', async () => (await shown()).length === 1)
  await listen(page, `${url}/api/v1/watch?prefix=flags/`)
  await until('the stream is open', async () => (await heard(page)).includes('open'))
  await db.put('flags/b', 'off')
  await until('the change arrives', async () => (await heard(page)).includes('flags/b'))
  const after = await restart()
  // Before the browser returns.
  for (const key of ['flags/c', 'other', 'flags/d']) await after.put(key, 'on')
  await after.delete('flags/a')
  await until('the change arrives', async () => (await heard(page)).includes('flags/a'))
  const keys = (await heard(page)).filter((one) => one.startsWith('flags/'))
  assert.deepEqual(keys, ['flags/b', 'flags/c', 'flags/d', 'flags/a'])
  await until('the page shows the change', async () => !(await shown()).includes('flags/a: on'))
  assert.deepEqual(await shown(), ['flags/b: off', 'flags/c: on', 'flags/d: on'])
  assert.ok(!(await heard(page)).includes('refused'))
})

test('a ticket opens and reopens the stream until its token is revoked', async (t) => {
  const { page, url, db, restart } = await world(t, () => '', { auth: true })
  const auth = db.plugin('auth')
  const { token } = await auth.bootstrap()
  const grants = [{ prefix: 'app/', permissions: ['read' as const] }]
  const reader = await auth.createToken({ name: 'page', grants })
  const response = await fetch(`${url}/api/v1/watch/tickets`, {
    method: 'POST',
    headers: { authorization: `Bearer ${reader.token}` },
  })
  const { data } = (await response.json()) as { data: { ticket: string } }
  await listen(page, `${url}/api/v1/watch?prefix=app/&ticket=${data.ticket}`)
  await until('the stream is open', async () => (await heard(page)).includes('open'))
  await db.with({ token }).put('app/a', 1)
  await until('the change arrives', async () => (await heard(page)).includes('app/a'))
  const after = await restart()
  await after.with({ token }).put('app/b', 1)
  await until('the change arrives', async () => (await heard(page)).includes('app/b'))
  await after.plugin('auth').revokeToken(reader.id)
  await after.with({ token }).put('app/c', 1)
  await until('the source is closed', () =>
    page.evaluate<boolean>('source.readyState === EventSource.CLOSED'),
  )
  const all = await heard(page)
  assert.deepEqual(
    all.filter((one) => one.startsWith('app/') || one === 'refused'),
    ['app/a', 'app/b', 'refused'],
  )
})

test('a page gets each message of a channel once, through a restart of the node', async (t) => {
  const { page, url, db, restart } = await world(t, () => '')
  await page.evaluate(`{
    globalThis.heard = []
    globalThis.source = new EventSource('${url}/api/v1/subscribe?channel=news&marks=true')
    source.onmessage = ({ data }) => heard.push(...JSON.parse(data).messages.map(({ message }) => message))
    undefined
  }`)
  await until('the stream is open', () => page.evaluate<boolean>('source.readyState === EventSource.OPEN'))
  await db.publish('news', 'a')
  await until('the message arrives', async () => (await heard(page)).includes('a'))
  const after = await restart()
  await Promise.all(['b', 'c'].map((message) => after.publish('news', message)))
  await until('the messages arrive', async () => (await heard(page)).includes('c'))
  assert.deepEqual(await heard(page), ['a', 'b', 'c'])
})
