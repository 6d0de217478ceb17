/** The console's Keys view, in Chromium against three nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Locator, Page } from 'playwright-core'
import { definePlugin } from '../../../../engine/plugin.ts'
import { displace, keeping, untilKept } from '../../../plugins/event-stream/keeping.ts'
import { memoryNode, temporary } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { ADMIN, AUDIT_LOG, consoleCluster } from './nodes.ts'
import { checkAppearance, consoleBrowser, MANY_SUBTESTS, press, shows, typeInto } from './page.ts'
import { belowPath } from '../nginx.ts'

const button = (within: Page | Locator, name: string): Locator =>
  within.getByRole('button', { name, exact: true })
const valueOf = (page: Page): Locator => page.getByRole('textbox', { name: 'Value' })
const keysOf = (page: Page): Locator => page.getByRole('table', { name: 'Keys' }).getByRole('link')
const historyOf = (page: Page): Locator => page.getByRole('region', { name: 'History' })
const changeAt = (page: Page, revision: number): Locator =>
  page.locator('summary', { hasText: new RegExp(`Revision ${revision} `) })

/** Resolves when the page has received the answer. */
async function answer(page: Page, action: string): Promise<void> {
  await press(button(page.getByRole('dialog'), action))
  await page.locator('dialog').waitFor({ state: 'detached' })
}

const holds = (page: Page, text: string): Promise<unknown> =>
  until(`the editor holds ${text.slice(0, 80)}`, async () => (await valueOf(page).inputValue()) === text)

async function openKey(page: Page, key: string): Promise<void> {
  await page.evaluate(
    `location.hash = ${JSON.stringify(`#/keys?prefix=none&key=${encodeURIComponent(key)}`)}`,
  )
  await page.getByRole('region', { name: key, exact: true }).getByRole('textbox').waitFor()
}

/** Refuses to read the value `'lost'`, like a plugin that no longer has the secret for it. */
const forgetful = definePlugin({
  name: 'forgetful',
  version: '1.0.0',
  apiVersion: 1,
  setup: (ctx) =>
    ctx.hooks.read.tap(
      (value) => {
        if (value === 'lost') throw new Error('its secret is gone')
        return value
      },
      { prefix: 'vault/' },
    ),
})

test('the Keys view', MANY_SUBTESTS, async (t) => {
  const [{ db, url, token }, open] = await Promise.all([
    consoleCluster(t, { use: [forgetful], plugins: { 'audit-log': AUDIT_LOG, forgetful: true } as never }),
    consoleBrowser(t),
  ])
  const proxied = await belowPath(t, url)
  const stores = (key: string, text: string): Promise<unknown> =>
    until(`${key} is ${text}`, async () => JSON.stringify(await db.get(key)) === text)

  await t.test('browse, edit, conflict, delete and revert, by keyboard behind nginx', async (sub) => {
    const key = 'flags/checkout'
    const deploy = db.with({ token: await token({ name: 'deploy', roles: ['editor'] }) })
    const flag = { enabled: true, percent: 10, regions: ['eu-west', 'us-east'] }
    const { revision: first } = await deploy.put(key, flag)
    await db.put('flags/banner', 'Maintenance on Sunday', { ttl: 3600 })
    const page = await open(sub, { url: proxied, token: ADMIN, view: 'keys' })
    await typeInto(page.getByLabel('Prefix'), 'nothing/')
    await shows(page.getByRole('main'), 'No keys begin with "nothing/".')
    await typeInto(page.getByLabel('Prefix'), 'flags/')
    await page.waitForURL(/prefix=flags/)
    await shows(keysOf(page), /^banner checkout$/)

    await press(button(page, 'New key'))
    await typeInto(page.getByRole('textbox', { name: 'Key', exact: true }), key)
    await typeInto(valueOf(page), 'false')
    await press(button(page, 'Create'))
    await shows(page.getByRole('alert'), 'Exists already.')
    await typeInto(page.getByRole('textbox', { name: 'Key', exact: true }), 'flags/dark')
    await press(button(page, 'Create'))
    await shows(keysOf(page), 'dark')
    assert.equal(await db.get('flags/dark'), false)
    await db.delete('flags/dark')
    await shows(keysOf(page), /checkout$/)
    await shows(page.getByRole('main'), 'This key does not exist.')

    await press(keysOf(page).filter({ hasText: 'checkout' }))
    await holds(page, JSON.stringify(flag, null, 2))
    await deploy.put(key, { ...flag, percent: 25 })
    await holds(page, JSON.stringify({ ...flag, percent: 25 }, null, 2))
    await shows(historyOf(page), /by deploy .*"percent": 10, "percent": 25,/)
    await checkAppearance(page, 'keys')

    await typeInto(valueOf(page), '{"enabled":false}')
    await deploy.put(key, { ...flag, percent: 50 })
    await shows(page.getByRole('alert'), 'Conflict.')
    await shows(page.locator('form ins'), /^"percent": 50,$/)
    assert.ok(await button(page, 'Save').isDisabled())
    await press(button(page, 'Save'))
    await shows(page.getByRole('status'), 'Not saved')
    assert.deepEqual(await db.get(key), { ...flag, percent: 50 })
    await checkAppearance(page, 'keys-conflict')
    await press(button(page, 'Overwrite…'))
    await answer(page, 'Overwrite')
    await stores(key, '{"enabled":false}')
    await shows(historyOf(page), 'by bootstrap')

    await press(button(page, 'Delete…'))
    await answer(page, 'Cancel')
    assert.deepEqual(await db.get(key), { enabled: false })
    await press(button(page, 'Delete…'))
    await answer(page, 'Delete')
    await shows(historyOf(page), /^History Revision \d+ delete/)
    assert.equal(await db.get(key), undefined)
    await press(button(page, 'Close'))
    await typeInto(page.getByLabel('Prefix'), key)
    await press(page.getByRole('link', { name: `History of the key ${key}` }))
    await press(changeAt(page, first))
    await press(button(page, `Revert to revision ${first}…`))
    await page.getByRole('dialog').waitFor()
    await checkAppearance(page, 'keys-revert')
    await answer(page, 'Revert')
    await holds(page, JSON.stringify(flag, null, 2))
    assert.deepEqual(await db.get(key), flag)
  })

  const page = await open(t, { url: proxied, token: ADMIN, view: 'keys' })

  await t.test('delete and revert keep a change that is made during their question', async () => {
    const { revision } = await db.put('raced', 1)
    await db.put('raced', 2)
    await openKey(page, 'raced')
    await changeAt(page, revision).click()
    for (const [start, action, value] of [
      ['Delete…', 'Delete', 3],
      [`Revert to revision ${revision}…`, 'Revert', 4],
    ] as const) {
      await button(page, start).click()
      await db.put('raced', value)
      await holds(page, `${value}`)
      await answer(page, action)
      await shows(page.getByRole('alert'), new RegExp(`has changed meanwhile, and was not ${action}`, 'i'))
      assert.equal(await db.get('raced'), value)
    }
  })

  await t.test('plain text becomes a string, and the last change or deletion can be undone', async () => {
    await openKey(page, 'raced')
    await button(page, 'New key').click()
    await page.getByRole('textbox', { name: 'Key', exact: true }).fill('plain')
    await valueOf(page).fill('billing')
    await button(page, 'Create').click()
    await shows(historyOf(page), 'billing')
    assert.equal(await db.get('plain'), 'billing')
    for (const change of [() => db.put('plain', 'bad'), () => db.delete('plain')]) {
      await change()
      await changeAt(page, (await db.history({ key: 'plain' })).changes[0]!.revision).waitFor()
      await button(page, 'Undo this change…').click()
      await shows(page.locator(':focus'), /^Cancel$/)
      await answer(page, 'Revert')
      await stores('plain', '"billing"')
    }
    await page.goBack()
    assert.match(page.url(), /key=raced$/)
  })

  await t.test('a message stays for its own time, or until an action fails', async (sub) => {
    await db.put('announced', 0)
    const tab = await open(sub, { url, token: ADMIN, view: 'keys?prefix=none&key=announced' })
    await holds(tab, '0')
    await tab.clock.install()
    await tab.clock.pauseAt(Date.now() + 3_600_000)
    const save = async (value: number) => {
      await valueOf(tab).fill(`${value}`)
      await button(tab, 'Save').click()
      await stores('announced', `${value}`)
      const text = `Saved as revision ${(await db.getEntry('announced'))!.revision}.`
      await shows(tab.locator('.toast'), text)
      return text
    }
    await save(1)
    await tab.clock.runFor(5000)
    await holds(tab, '1')
    const second = await save(2)
    // As in a busy browser, all timers that are due run before the next frame.
    await tab.clock.fastForward(2000)
    assert.equal(await tab.locator('.toast').textContent(), second)
    await tab.clock.runFor(4000)
    await shows(tab.locator('.toast'), /^$/)

    // The clock stands still, so only the failure can end this message.
    await save(3)
    await valueOf(tab).fill('{')
    await button(tab, 'Save').click()
    await shows(tab.getByRole('alert'), 'Failed.')
    await shows(tab.locator('.toast'), /^$/)
  })

  await t.test('the browser asks before it leaves an unsaved edit', async () => {
    const mayLeave = () => page.evaluate('dispatchEvent(new Event("beforeunload", { cancelable: true }))')
    await openKey(page, 'plain')
    await valueOf(page).fill('unsaved')
    assert.equal(await mayLeave(), false)
    await button(page, 'Discard edit').click()
    assert.equal(await mayLeave(), true)
  })

  await t.test('the focus stays in the list when a folder opens, and Escape closes a form', async () => {
    await db.put('tree/branch/leaf', 'stored')
    await page.evaluate('location.hash = "#/keys?prefix=tre"')
    await shows(keysOf(page), /^tree\/$/)
    await keysOf(page).focus()
    for (const name of [/^branch\/$/, /^leaf$/]) {
      await page.keyboard.press('Enter')
      await shows(keysOf(page).and(page.locator(':focus')), name)
    }
    await page.keyboard.press('Enter')
    await valueOf(page).fill('unsaved')
    await page.keyboard.press('Escape')
    await valueOf(page).waitFor({ state: 'detached' })
    await shows(page.locator(':focus'), /^leaf$/)
    await page.keyboard.press('Enter')
    await holds(page, 'unsaved')
    await button(page, 'Delete…').click()
    await page.getByRole('dialog').waitFor()
    await page.keyboard.press('Escape')
    await page.locator('dialog').waitFor({ state: 'detached' })
    await button(page, 'Discard edit').click()

    await button(page, 'New key').click()
    const name = page.getByRole('textbox', { name: 'Key', exact: true })
    await name.fill('tree/typed')
    await page.keyboard.press('Escape')
    await answer(page, 'Cancel')
    assert.equal(await name.inputValue(), 'tree/typed')
    await page.keyboard.press('Escape')
    await answer(page, 'Discard')
    await name.waitFor({ state: 'detached' })
    await db.delete('tree/branch/leaf')
  })

  await t.test('types and the time of expiry survive an edit', async () => {
    const typed = (word: string) => ({
      object: {
        word,
        at: new Date(5),
        big: 2n ** 70n,
        map: new Map([[1, new Set([-0])]]),
        like: { $date: 1 },
      },
      bytes: [word, new Uint8Array([0, 255]), { nested: Buffer.of(1) }],
      json: `{"${word}": 1}`,
      crlf: `${word}\r\nb\r\n`,
      mixed: `${word}\r\nb\n\0`,
      large: `${word}${' lorem ipsum'.repeat(20_000)}`,
    })
    for (const [name, value] of Object.entries(typed('old'))) {
      const key = `types/${name}`
      const { revision } = await db.put(key, value, { ttl: 3600 })
      await openKey(page, key)
      await valueOf(page).fill((await valueOf(page).inputValue()).replace('old', 'new'))
      await button(page, 'Save').click()
      await until(`${key} is saved`, async () => (await db.getEntry(key))!.revision > revision)
      const entry = (await db.getEntry(key))!
      assert.deepEqual(entry.value, typed('new')[name as 'json'])
      assert.ok(entry.ttl! > 3000 && entry.ttl! < 3600, `${key}: ${entry.ttl} s`)
    }
    await openKey(page, 'types/json')
    await page.getByRole('combobox', { name: 'Type' }).selectOption('JSON')
    await page.getByRole('combobox', { name: 'Expires' }).selectOption('Never')
    await button(page, 'Save').click()
    await stores('types/json', '{"new":1}')
    assert.equal(await db.ttl('types/json'), null)
  })

  await t.test('a Buffer stays a Buffer through an edit and a revert', async () => {
    for (const [key, valueWith] of [
      ['types/buffer', (text: string) => Buffer.from(text)],
      ['types/nested', (text: string) => ({ list: [Buffer.from(text), Uint8Array.of(1)] })],
    ] as const) {
      const { revision } = await db.put(key, valueWith('old'))
      await openKey(page, key)
      await valueOf(page).fill((await valueOf(page).inputValue()).replace(btoa('old'), btoa('new')))
      await button(page, 'Save').click()
      await until(`${key} is saved`, async () => (await db.getEntry(key))!.revision > revision)
      assert.deepEqual(await db.get(key), valueWith('new'))
      await button(page, 'Undo this change…').click()
      await answer(page, 'Revert')
      await stores(key, JSON.stringify(valueWith('old')))
      assert.deepEqual(await db.get(key), valueWith('old'))
    }
  })

  await t.test('an invalid value is refused, and the edit survives a look at another key', async () => {
    await openKey(page, 'invalid')
    for (const [text, message] of [
      ['{hello', 'The value is not JSON'],
      ['12345678901234567891', 'cannot be represented exactly'],
    ] as const) {
      await valueOf(page).fill(text)
      await button(page, 'Create').click()
      await shows(page.getByRole('alert'), message)
    }
    await openKey(page, 'other')
    await openKey(page, 'invalid')
    await page.getByRole('combobox', { name: 'Type' }).selectOption('String')
    await page.getByRole('combobox', { name: 'Expires' }).selectOption('After…')
    await page.getByLabel('Seconds').fill('7200')
    await button(page, 'Create').click()
    await stores('invalid', '"12345678901234567891"')
    assert.ok((await db.ttl('invalid'))! > 7000)
  })

  await t.test('unusual keys can be edited, and markup stays text', async () => {
    const markup = '<img src=x onerror=alert(1)>'
    const keys = ['%2F +&#?', '..', '10', '9', markup, '__proto__', 'a\\b']
    await db.putMany(keys.map((key) => ({ key, value: markup })))
    await page.getByLabel('Prefix').fill('')
    await shows(keysOf(page), keys.join(' '))
    for (const key of keys) {
      await page.getByRole('link', { name: key, exact: true }).click()
      await page.getByRole('region', { name: key, exact: true }).getByRole('textbox').fill(`${markup}!`)
      await button(page, 'Save').click()
      await stores(key, `"${markup}!"`)
    }
    await shows(historyOf(page).locator('ins'), `${markup}!`)
    assert.equal(await page.locator('main img').count(), 0)
  })

  await t.test('a long history is shown in steps', async () => {
    for (let value = 1; value <= 12; value++) await db.put('counter', value)
    await openKey(page, 'counter')
    await shows(historyOf(page).locator('summary strong'), /^(Revision \d+ ?){10}$/)
    await historyOf(page).locator('summary').last().click()
    await shows(historyOf(page).locator('.diff'), /^11 12 2 3$/)
    await button(page, 'Show older changes').click()
    await shows(historyOf(page).locator('summary strong'), /^(Revision \d+ ?){12}$/)
  })

  await t.test('pages stay current during and after a burst', async () => {
    const user = (at: number): string => `users/${String(at).padStart(4, '0')}`
    await button(page, 'Close').click()
    await page.getByLabel('Prefix').fill('users/')
    await shows(page.getByRole('main'), 'No keys begin with')
    for (let from = 0; from < 2000; from += 500)
      await db.putMany(Array.from({ length: 500 }, (_, at) => ({ key: user(from + at), value: { at } })))
    await shows(keysOf(page), /^0000 .* 0024$/)
    await db.delete(user(0))
    await shows(keysOf(page), /^0001 .* 0025$/)
    await button(page, 'Next').click()
    await shows(keysOf(page), /^0026 .* 0050$/)
    await db.delete(user(50))
    await shows(keysOf(page), /0049 0051$/)
    await checkAppearance(page, 'keys-list')
    await button(page, 'Previous').click()
    await shows(keysOf(page), /^0001 /)
  })

  const flag = 'tenants/t512/flags/new-checkout'
  const search = page.getByLabel('Search')
  const folders = page.getByRole('navigation', { name: 'Folders' }).getByRole('link')

  await t.test('folders lead down and up, and invisible characters are shown', async () => {
    await db.put(flag, false, { ttl: 3600 })
    const others = ['session:1', 'plan', 'plan ', 'plan\u200b', 'flags//odd']
    await db.putMany(others.map((name) => ({ key: `tenants/t512/${name}`, value: 'gold' })))
    await folders.first().click()
    await press(keysOf(page).filter({ hasText: 'tenants/' }))
    await press(keysOf(page).filter({ hasText: 't512/' }))
    await shows(keysOf(page), /^flags\/ plan "plan " "plan\\u200b" session:$/)
    await keysOf(page).filter({ hasText: 'u200b' }).click()
    await shows(page.getByRole('heading'), '"tenants/t512/plan\\u200b"')
    await holds(page, 'gold')
    await button(page, 'Close').click()
    await checkAppearance(page, 'keys-folders')
    await keysOf(page).filter({ hasText: 'session:' }).click()
    await shows(folders, /^All keys tenants\/ t512\/ session:$/)
    await shows(keysOf(page), /^1$/)
    await press(folders.filter({ hasText: 'tenants/' }))
    await shows(keysOf(page), /^t512\/$/)
    await db.put('tenants/t7/flags/Checkout-v2', true)
    await shows(keysOf(page), /^t512\/ t7\/$/)
    await folders.first().click()
    await shows(folders, /^All keys$/)
  })

  await t.test('a search has pages, and can be stopped and continued', async () => {
    await search.fill('ERS/00')
    await shows(keysOf(page), /^users\/0001 .* users\/0025$/)
    await button(page, 'Next').click()
    await shows(keysOf(page), /^users\/0026 .* users\/0051$/)

    // The first step ends early, as in a large store, and the second gets no answer.
    const steps: (string | null)[] = []
    await page.route(/console\/keys.*search=1999/, async (route) => {
      const step = steps.push(new URL(route.request().url()).searchParams.get('after'))
      if (step !== 2) await route.continue(step === 1 ? { url: `${route.request().url()}&examine=100` } : {})
    })
    await search.fill('1999')
    await shows(page.getByRole('status'), 'Searching: 100 keys so far')
    await until('the second step is requested', () => steps.length === 2)
    await Promise.all([
      page.waitForEvent('requestfailed', (request) => request.url().includes('search=1999')),
      button(page, 'Stop').click(),
    ])
    await shows(page.getByRole('status'), 'Stopped after 100 keys.')
    await button(page, 'Continue').click()
    await shows(keysOf(page), /^users\/1999$/)
    assert.deepEqual(steps, [null, steps[1], steps[1]])
    await page.unrouteAll()
    await search.fill('no such name')
    await shows(page.getByRole('status'), 'No keys contain "no such name".')
  })

  await t.test('a switch changes a boolean, keeps its TTL, and overwrites no other change', async () => {
    const switchIn = (region: string): Locator =>
      page.getByRole('region', { name: region, exact: true }).getByRole('switch', { name: flag })
    const isReady = (region: string, checked: boolean): Promise<void> =>
      switchIn(region)
        .and(page.getByRole('switch', { checked, disabled: false }))
        .waitFor()
    await search.fill('checkout')
    await shows(keysOf(page), `flags/checkout ${flag} tenants/t7/flags/Checkout-v2`)
    await press(switchIn('Keys'))
    await stores(flag, 'true')
    await keysOf(page).filter({ hasText: flag }).click()
    await isReady(flag, true)
    await shows(historyOf(page), 'false true')
    await checkAppearance(page, 'keys-search')
    await switchIn(flag).click()
    await isReady('Keys', false)
    await isReady(flag, false)
    const { value, ttl } = (await db.getEntry(flag))!
    assert.ok(value === false && ttl! > 3000 && ttl! < 3600, `${ttl} s`)

    await page.route(/console\/save/, (route) => db.put(flag, false).then(() => route.continue()), {
      times: 1,
    })
    await switchIn(flag).click()
    await shows(page.locator('.toast'), 'has changed meanwhile, and was not switched')
    assert.equal(await db.get(flag), false)
  })

  await t.test('kept versions can be reverted to, and an undo does not cross a gap', async (sub) => {
    const plugins = { ...keeping(), console: true, http: { port: 0 }, backup: { dir: await temporary(sub) } }
    const own = await memoryNode(sub, { plugins })
    const key = 'flags/a'
    const { revision } = await own.put(key, 'good')
    await own.put(key, 'bad')
    await displace(own)
    await untilKept(own, key, ['bad', 'good'])
    const { name } = await own.backup.create()
    await own.backup.restore({ name })
    const tab = await open(sub, { url: own.plugin('http').url!, view: `keys?key=${key}` })
    await shows(historyOf(tab), /oldest known value.*Changes may be missing here\. Revision \d+ put/)
    assert.equal(await button(tab, 'Undo this change…').count(), 0)
    await changeAt(tab, revision).click()
    await button(tab, `Revert to revision ${revision}…`).click()
    await answer(tab, 'Revert')
    await holds(tab, 'good')

    const other = await memoryNode(sub, { plugins })
    await other.backup.restore({ name, prefix: 'flags/' })
    const restored = await open(sub, { url: other.plugin('http').url!, view: `keys?key=${key}` })
    await shows(historyOf(restored), /Changes up to revision \d+ are no longer kept/)
  })

  await t.test('an unreadable value hides no other, and can be undone or deleted', async (sub) => {
    for (const value of ['first', 'lost', 'third', 'lost']) await db.put('vault/b', value)
    await db.putMany(
      Object.entries({ a: 1, c: 'lost', d: 4 }).map(([name, value]) => ({ key: `vault/${name}`, value })),
    )
    const tab = await open(sub, { url, token: ADMIN, view: 'keys?prefix=vault/&key=vault/b' })
    const list = tab.getByRole('table', { name: 'Keys' })
    await shows(list, 'a 1 b unreadable c unreadable d 4')
    await shows(tab.getByRole('region', { name: 'vault/b' }), 'its secret is gone')
    await shows(historyOf(tab).locator('.badge'), /^unreadable put unreadable put$/)
    await checkAppearance(tab, 'keys-unreadable')
    await button(tab, 'Undo this change…').click()
    await answer(tab, 'Revert')
    await holds(tab, 'third')

    await keysOf(tab).filter({ hasText: 'c' }).click()
    await button(tab.getByRole('region', { name: 'vault/c' }), 'Delete…').click()
    await answer(tab, 'Delete')
    await shows(list, 'a 1 b "third" d 4')
  })

  await t.test('a narrow token finds only its keys, and is offered only what it may do', async (sub) => {
    for (const value of [false, true])
      await db.putMany(['shared/on', 'secret/on', 'team/on'].map((key) => ({ key, value })))
    const grants = [
      { prefix: 'shared/', permissions: ['read'] },
      { prefix: 'team/', permissions: ['read', 'write'] },
    ] as const
    const { id, token: secret } = await db.tokens.create({ name: 'narrow', grants })
    const narrow = await open(sub, { url, token: secret, view: 'keys' })
    const buttons = narrow.getByRole('main').locator('button')
    await shows(keysOf(narrow), /^shared\/ team\/$/)
    await narrow.getByLabel('Search').fill('ON')
    await shows(keysOf(narrow), /^shared\/on team\/on$/)

    await narrow.evaluate('location.hash = "#/keys?prefix=shared/&key=shared/on"')
    await shows(keysOf(narrow), /^on$/)
    await shows(historyOf(narrow), 'false true')
    await holds(narrow, 'true')
    await shows(buttons, /^Close$/)
    await checkAppearance(narrow, 'keys-read-only')
    await narrow.evaluate('location.hash = "#/keys?prefix=team/&key=team/on"')
    await shows(buttons, /^New key true Close true Save Discard edit Undo this change…/)

    await narrow.evaluate('location.hash = "#/keys?prefix=secret/&key=secret/on"')
    await shows(
      narrow.getByRole('alert'),
      /Forbidden.* keys below "secret\/".*Forbidden.* the key "secret\/on"/,
    )
    await narrow.evaluate('location.hash = "#/keys"')
    await shows(keysOf(narrow), /^shared\/ team\/$/)
    await db.deleteMany(['shared/on'])
    await shows(keysOf(narrow), /^team\/$/)

    // The one refusal that the test causes itself shows that the log would have the others.
    await assert.rejects(db.get('secret/on', { token: secret }), { code: 'FORBIDDEN' })
    const refused: string[] = []
    for await (const { user, result, operation } of db.audit.query({}))
      if (user === `token:${id}` && result === 'error') refused.push(operation)
    assert.deepEqual(refused, ['get'])
  })

  await t.test('a read that began before a save does not replace the saved value', async (sub) => {
    await db.put('late/key', 'old')
    const tab = await open(sub, { url, token: ADMIN, view: 'keys' })
    await openKey(tab, 'late/key')
    await holds(tab, 'old')
    // From now on, the answer to a read arrives only when the page shows a new revision. That happens once.
    await tab.evaluate(`{
      const realFetch = fetch
      const revision = () => /Revision (\\d+)/.exec(document.querySelector('main').textContent)[1]
      Object.assign(window, { held: [], shown: [revision()] })
      window.fetch = async (url, options) => {
        const response = await realFetch(url, options)
        if (!String(url).includes('bulk/get')) return response
        const copy = new Response(await response.arrayBuffer(), response)
        await new Promise((resolve) => held.push(resolve))
        return copy
      }
      new MutationObserver(() => {
        if (revision() === shown.at(-1)) return
        shown.push(revision())
        if (shown.length === 2) for (const resolve of held.splice(0)) resolve()
      }).observe(document.body, { subtree: true, characterData: true, childList: true })
    }`)
    const setHidden = (isHidden: boolean): Promise<unknown> =>
      tab.evaluate(`Object.defineProperty(document, 'hidden', { value: ${isHidden}, configurable: true })
        document.dispatchEvent(new Event('visibilitychange'))
        new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))`)
    const isHeld = async (): Promise<boolean> => (await tab.evaluate<number>('held.length')) > 0
    // A tab that comes back reads its key again.
    await until('a read is held', async () => {
      await setHidden(true)
      await setHidden(false)
      return isHeld()
    })
    await valueOf(tab).fill('new')
    await press(button(tab, 'Save'))
    await until('the save is shown', async () => (await tab.evaluate<number>('shown.length')) > 1)
    await until('the next read is held', isHeld)
    assert.equal(await tab.evaluate('shown.length'), 2)
    await holds(tab, 'new')
  })
})
