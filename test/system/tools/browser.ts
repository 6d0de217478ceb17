// A headless Chromium, controlled with the DevTools protocol: it can open a page, use it like a person, and
// record all network requests.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

export interface Page {
  /** Every URL that the page, its frames or its workers have requested, including blocked requests. */
  readonly requests: readonly string[]
  /** Warnings and errors from the console of the page and from the browser. */
  readonly complaints: readonly string[]
  open(url: string): Promise<void>
  /** The value of an expression in the page. */
  evaluate<T>(expression: string): Promise<T>
  /** Clicks the element of the selector, as soon as it exists. */
  click(selector: string): Promise<void>
  /** Replaces the text in the element of the selector, like a keyboard. */
  write(selector: string, text: string): Promise<void>
}

type Json = Record<string, unknown>
type Listener = (method: string, params: Json, session: string | undefined) => void

const FLAGS = [
  '--no-sandbox', // root has no sandbox
  '--disable-dev-shm-usage',
  '--disable-gpu',
  '--no-first-run',
  '--no-proxy-server',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-breakpad',
  '--remote-debugging-port=0',
]

/** A page in its own browser; both end with the test. */
export async function browse(t: TestContext): Promise<Page> {
  const dir = await temporary(t)
  const profile = join(dir, 'profile')
  await mkdir(profile)
  const child = spawn('chromium-headless-shell', [...FLAGS, `--user-data-dir=${profile}`, 'about:blank'], {
    env: { ...process.env, HOME: dir, TMPDIR: dir, XDG_RUNTIME_DIR: dir },
    stdio: 'ignore',
    detached: true, // its own process group, so that its child processes end with it
  })
  let hasEnded: string | undefined
  const ended = new Promise<void>((resolve) => {
    child.once('error', (error) => {
      hasEnded = `cannot be started (${error.message}): this test needs Debian's chromium-headless-shell`
      resolve()
    })
    child.once('exit', (code, signal) => {
      hasEnded ??= `ended with ${code ?? signal}`
      resolve()
    })
  })
  atEnd(t, async () => {
    if (hasEnded === undefined) process.kill(-child.pid!, 'SIGKILL')
    await ended
  })
  const port = join(profile, 'DevToolsActivePort')
  let address: string | undefined
  await until('chromium listens', async () => {
    assert.ok(hasEnded === undefined, `chromium ${hasEnded}`)
    const [at, path] = (await readFile(port, 'utf8').catch(() => '')).split('\n')
    if (path !== undefined && path !== '') address = `ws://127.0.0.1:${at}${path}`
    return address !== undefined
  })
  return pageOf(await connection(t, address!))
}

interface Connection {
  send(method: string, params?: Json, session?: string): Promise<Json>
  on(listener: Listener): void
}

async function connection(t: TestContext, address: string): Promise<Connection> {
  const socket = new WebSocket(address)
  await new Promise((resolve, reject) => {
    socket.addEventListener('open', resolve, { once: true })
    socket.addEventListener('error', () => reject(new Error(`no connection to ${address}`)), { once: true })
  })
  atEnd(t, async () => socket.close())
  const waiting = new Map<number, PromiseWithResolvers<Json>>()
  const listeners: Listener[] = []
  socket.addEventListener('close', () => {
    for (const one of waiting.values()) one.reject(new Error('the browser has gone'))
  })
  socket.addEventListener('message', ({ data }) => {
    const { id, result, error, method, params, sessionId } = JSON.parse(String(data)) as {
      id?: number
      result?: Json
      error?: { message: string }
      method?: string
      params?: Json
      sessionId?: string
    }
    if (id === undefined) {
      for (const listener of listeners) listener(method!, params!, sessionId)
      return
    }
    if (error === undefined) waiting.get(id)?.resolve(result!)
    else waiting.get(id)?.reject(new Error(error.message))
    waiting.delete(id)
  })
  let last = 0
  return {
    on: (listener) => void listeners.push(listener),
    send: (method, params = {}, sessionId) => {
      const id = ++last
      const answer = Promise.withResolvers<Json>()
      waiting.set(id, answer)
      socket.send(JSON.stringify({ id, method, params, sessionId }))
      return answer.promise
    },
  }
}

const ATTACH = { autoAttach: true, waitForDebuggerOnStart: true, flatten: true }

async function pageOf({ send, on }: Connection): Promise<Page> {
  const { targetId } = await send('Target.createTarget', { url: 'about:blank' })
  const { sessionId } = (await send('Target.attachToTarget', { targetId, flatten: true })) as {
    sessionId: string
  }
  const requests: string[] = []
  const complaints: string[] = []
  on((method, params, session) => {
    if (method === 'Network.requestWillBeSent') requests.push((params['request'] as { url: string }).url)
    if (method === 'Network.webSocketCreated') requests.push(params['url'] as string)
    if (method === 'Log.entryAdded') complaints.push((params['entry'] as { text: string }).text)
    if (method === 'Runtime.exceptionThrown') complaints.push(JSON.stringify(params['exceptionDetails']))
    // Frames and workers are observed from their start.
    if (method === 'Target.attachedToTarget' && session !== undefined) {
      const inner = params['sessionId'] as string
      void send('Network.enable', {}, inner)
        .catch(() => undefined)
        .then(() => send('Runtime.runIfWaitingForDebugger', {}, inner))
    }
  })
  for (const domain of ['Network', 'Log', 'Page', 'Runtime']) await send(`${domain}.enable`, {}, sessionId)
  await send('Target.setAutoAttach', ATTACH, sessionId)
  await send('Emulation.setFocusEmulationEnabled', { enabled: true }, sessionId)

  async function evaluate<T>(expression: string): Promise<T> {
    const { result, exceptionDetails } = (await send(
      'Runtime.evaluate',
      { expression, returnByValue: true, awaitPromise: true },
      sessionId,
    )) as { result: { value: T }; exceptionDetails?: Json }
    assert.equal(exceptionDetails, undefined, JSON.stringify(exceptionDetails))
    return result.value
  }
  const find = (selector: string) => `document.querySelector(${JSON.stringify(selector)})`
  const whenThere = (selector: string) =>
    until('the element appears', () => evaluate<boolean>(`${find(selector)} !== null`))
  return {
    requests,
    complaints,
    evaluate,
    open: async (url) => void (await send('Page.navigate', { url }, sessionId)),
    async click(selector) {
      await whenThere(selector)
      await evaluate(`${find(selector)}.click()`)
    },
    async write(selector, text) {
      await whenThere(selector)
      await evaluate(`{ const field = ${find(selector)}; field.focus(); field.select() }`)
      await send('Input.insertText', { text }, sessionId)
      await until('the field has the text', () =>
        evaluate<boolean>(`${find(selector)}.value === ${JSON.stringify(text)}`),
      )
      await evaluate(`${find(selector)}.blur()`) // The page reads the text when the field loses the focus.
    },
  }
}
