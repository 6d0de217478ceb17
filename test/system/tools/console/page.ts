/** The console in Debian's Chromium, controlled with playwright-core. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import axe from 'axe-core'
import { type BrowserContextOptions, chromium, type Locator, type Page } from 'playwright-core'
import { atEnd, temporary } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'

const DEADLINE_MS = 60_000
const DESKTOP = { width: 1280, height: 800 }
const TABLET = { width: 768, height: 800 }
const PHONE = { width: 390, height: 800 }
const MAX_TAB_STOPS = 400

/** Options of a test whose subtests share a browser: its time limit covers all of them together. */
export const MANY_SUBTESTS = { timeout: 1_200_000 }

export interface Visit extends BrowserContextOptions {
  /** URL of the node, or the path of a proxy, without `/console`. */
  readonly url: string
  /** Signs in with it. */
  readonly token?: string
  /** What follows `#/`, such as `keys?prefix=a`. */
  readonly view?: string
}

/** Opens the console in a new tab with its own storage, until the end of the given test. */
export type OpenConsole = (t: TestContext, visit: Visit) => Promise<Page>

/**
 * Starts a browser for a test and its subtests. A test fails if its page throws, violates its content security policy,
 * opens an `alert`, sends a request that is not below `url`, or puts a token into a URL.
 */
export async function consoleBrowser(owner: TestContext): Promise<OpenConsole> {
  const home = await temporary(owner)
  const browser = await chromium.launch({
    // The full browser would also render its own window for each context.
    executablePath: '/usr/bin/chromium-headless-shell',
    args: ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
    env: { ...process.env, HOME: home, TMPDIR: home, XDG_RUNTIME_DIR: home },
  })
  atEnd(owner, () => browser.close())
  return async (t, { url, token, view, ...options }) => {
    const context = await browser.newContext({ viewport: DESKTOP, timezoneId: 'UTC', ...options })
    atEnd(t, () => context.close())
    context.setDefaultTimeout(DEADLINE_MS)
    const page = await context.newPage()
    const problems = problemsOf(page, url)
    t.after(() => assert.deepEqual(problems, []))
    await page.goto(`${url}/console${view === undefined ? '' : `#/${view}`}`)
    if (token !== undefined) await signIn(page, token)
    return page
  }
}

function problemsOf(page: Page, root: string): readonly string[] {
  const problems: string[] = []
  const checkUrl = (url: string): void => {
    if (!url.replace(/^blob:/, '').startsWith(`${root}/`)) problems.push(`foreign request: ${url}`)
    if (url.includes('sk_concord_')) problems.push(`token in a URL: ${url}`)
  }
  // Chromium's own controls, such as that for dates, have images in data URLs.
  page.on('request', (request) => void (request.url().startsWith('data:') || checkUrl(request.url())))
  page.on('framenavigated', (frame) => checkUrl(frame.url()))
  page.on('pageerror', (error) => problems.push(`uncaught: ${error.stack}`))
  page.on('console', (message) => {
    if (/Content.Security.Policy/i.test(message.text())) problems.push(message.text())
  })
  page.on('dialog', (dialog) => {
    problems.push(`${dialog.type()}: ${dialog.message()}`)
    void dialog.dismiss()
  })
  return problems
}

/** Resolves when the node has accepted the token. */
export async function signIn(page: Page, token: string): Promise<void> {
  await page.getByLabel('Token', { exact: true }).fill(token)
  const status = page.waitForResponse((response) => response.url().endsWith('/api/v1/status'))
  await page.keyboard.press('Enter')
  assert.notEqual((await status).status(), 401)
}

/** Waits until the text of the elements includes or matches `expected`. Each run of white space counts as one space. */
export async function shows(elements: Locator, expected: string | RegExp): Promise<void> {
  let text = ''
  await until(`the page shows ${String(expected)}`, async () => {
    text = (await elements.allInnerTexts()).join(' ').replaceAll(/\s+/g, ' ').trim()
    return typeof expected === 'string' ? text.includes(expected) : expected.test(text)
  }).catch(async (error: Error) => {
    const alerts = await elements.page().locator('[role=alert], dialog').allInnerTexts()
    assert.fail(`${error.message}; found: ${text.slice(0, 2000)}; alerts: ${JSON.stringify(alerts)}`)
  })
}

/** Presses Tab until the element has the focus, and checks that the focus is visible. */
export async function tabTo(element: Locator): Promise<void> {
  const page = element.page()
  const focused = element.and(page.locator(':focus'))
  await element.waitFor()
  for (let stops = 0; (await focused.count()) === 0; stops++) {
    assert.ok(stops < MAX_TAB_STOPS, `Tab does not reach ${String(element)}`)
    await page.keyboard.press('Tab')
  }
  assert.notEqual(await page.evaluate('getComputedStyle(document.activeElement).outlineStyle'), 'none')
}

/** Activates a button or a link by keyboard alone. */
export async function press(element: Locator): Promise<void> {
  await tabTo(element)
  await element.page().keyboard.press('Enter')
}

/** Replaces the text of a field by keyboard alone. */
export async function typeInto(field: Locator, text: string): Promise<void> {
  await tabTo(field)
  const { keyboard } = field.page()
  await keyboard.press('ControlOrMeta+A')
  await (text === '' ? keyboard.press('Delete') : keyboard.insertText(text))
}

const VIOLATIONS = `axe.run({ preload: false, resultTypes: ['violations'] }).then(({ violations }) =>
  violations
    .filter(({ impact }) => impact === 'serious' || impact === 'critical')
    .flatMap(({ id, nodes }) => nodes.map(({ html, failureSummary }) => [id, html, failureSummary].join(': '))))`

const OVERFLOW = 'document.documentElement.scrollWidth - document.documentElement.clientWidth'

/** The short words in tables that run over more than one line. */
const BROKEN_WORDS = `[...document.querySelectorAll('td, td *')].flatMap((element) => [...element.childNodes])
  .filter((node) => node instanceof Text)
  .flatMap((node) => [...node.data.matchAll(/\\b\\w{2,12}\\b/g)].filter(({ 0: word, index }) => {
    const range = new Range()
    range.setStart(node, index)
    range.setEnd(node, index + word.length)
    return range.getClientRects().length > 1
  }).map(([word]) => word))`

/** Checks that the page fits a tablet, and that its tables break no word there. */
export async function checkTablet(page: Page, name: string): Promise<void> {
  const dir = process.env['SCREENSHOTS']
  await page.setViewportSize(TABLET)
  if (dir)
    await page.screenshot({
      path: join(dir, `${name}-${TABLET.width}.png`),
      fullPage: true,
      caret: 'initial',
    })
  assert.deepEqual([await page.evaluate(OVERFLOW), await page.evaluate(BROKEN_WORDS)], [0, []], name)
  await page.setViewportSize(DESKTOP)
}

/**
 * Checks the page as it is now, in light and dark and at the width of a desktop and of a phone: it does not scroll
 * sideways, and axe-core finds nothing serious. With `SCREENSHOTS=DIR`, saves `DIR/NAME-light-1280.png` and three more.
 */
export async function checkAppearance(page: Page, name: string): Promise<void> {
  const dir = process.env['SCREENSHOTS']
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(axe.source)
  for (const viewport of [PHONE, DESKTOP]) {
    await page.setViewportSize(viewport)
    // A chart follows its container a frame later.
    await until(`${name} fits into ${viewport.width} px`, async () => (await page.evaluate(OVERFLOW)) === 0)
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme })
      const variant = `${name}-${colorScheme}-${viewport.width}`
      if (dir) await page.screenshot({ path: join(dir, `${variant}.png`), fullPage: true, caret: 'initial' })
      // Two runs cover both layouts and both sets of colours.
      if ((viewport === PHONE) === (colorScheme === 'dark'))
        assert.deepEqual(await page.evaluate(VIOLATIONS), [], variant)
    }
  }
}
