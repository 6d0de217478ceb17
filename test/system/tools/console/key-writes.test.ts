/** How the console creates, deletes and reverts keys, also if a response is lost, and to whom it offers a change. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Locator, Route } from 'playwright-core'
import { memoryNode } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { checkAppearance, consoleBrowser, MANY_SUBTESTS, shows } from './page.ts'

const isWrite = ({ pathname }: URL): boolean => /\/(?:kv|revert|console\/save)$/.test(pathname)

test("the console's writes", MANY_SUBTESTS, async (suite) => {
  const plugins = {
    console: true,
    http: { port: 0 },
    auth: { embedded: 'trusted' },
    coordination: true,
  } as const
  const [db, open] = await Promise.all([memoryNode(suite, { plugins }), consoleBrowser(suite)])
  const url = db.plugin('http').url!
  const { token } = await db.tokens.create({ name: 'operator', roles: ['admin'] })
  const page = await open(suite, { url, token, view: 'keys' })
  suite.afterEach(() => page.unrouteAll())
  // The page reads a key back for at most 2 s, which a busy machine can exceed.
  await page.evaluate('void (AbortSignal.timeout = () => new AbortController().signal)')
  const [main, alert, toast] = [page.getByRole('main'), page.getByRole('alert'), page.locator('.toast')]
  const name = page.getByRole('textbox', { name: 'Key', exact: true })
  const value = page.getByRole('textbox', { name: 'Value' })
  const type = page.getByRole('combobox', { name: 'Type' })

  const button = (label: string): Locator => page.getByRole('button', { name: label, exact: true })
  const click = (label: string): Promise<void> => button(label).click()
  const visit = (view: string): Promise<unknown> => page.evaluate(`location.hash = '#/${view}'`)
  const holds = (text: string): Promise<unknown> =>
    until(`the editor holds ${text}`, async () => (await value.inputValue()) === text)
  const isOpen = (key: string): Promise<void> =>
    page.getByRole('region', { name: key, exact: true }).getByRole('textbox').waitFor()
  const openKey = async (key: string): Promise<void> => {
    await visit(`keys?prefix=none&key=${key}`)
    await isOpen(key)
  }
  const draftKey = async (key: string, text: string): Promise<void> => {
    await visit('keys?prefix=none&new=true')
    await name.fill(key)
    await value.fill(text)
  }
  const isSaved = async (key: string): Promise<void> => {
    const { revision } = await until(`${key} exists`, () => db.getEntry(key))
    await shows(toast, `Saved as revision ${revision}.`)
    await isOpen(key)
  }
  /** Resolves, once the click has caused a write, with the means to answer it. */
  const heldWrite = async (target: Locator): Promise<Route> => {
    const { promise, resolve } = Promise.withResolvers<Route>()
    await page.route(isWrite, resolve, { times: 1 })
    await target.click()
    return promise
  }
  const loseInOutage = async (write: Route): Promise<void> => {
    await page.route('**/api/v1/**', (route) => route.abort())
    // Let the outage begin first. A read that is still on its way could otherwise confirm the write at once.
    await shows(alert, 'Reconnecting')
    await write.fetch()
    await write.abort()
    await shows(alert, 'it may have been applied')
  }

  /** In each of these the node applies the write, and the page gets no response that says so. */
  const mishaps: Record<string, (write: Route) => Promise<unknown>> = {
    lost: (write) => write.fetch().then(() => write.abort()),
    repeated: (write) => write.fetch().then(() => write.continue()),
    outage: (write) => loseInOutage(write).then(() => page.unrouteAll()),
  }
  for (const [key, mishap] of Object.entries(mishaps)) {
    await suite.test(`every write recognizes its own effect: ${key}`, async () => {
      const isReported = async (text: string): Promise<void> => {
        await shows(toast, text)
        await shows(page.locator('.notice'), /^$/)
      }
      await draftKey(key, 'true')
      await page.getByRole('combobox', { name: 'Expires' }).selectOption('After…')
      await page.getByLabel('Seconds').fill('3600')
      const creation = await heldWrite(button('Create'))
      // For the page, the request takes a minute to reach the node.
      await page.evaluate('{ const { now } = Date; Date.now = () => now() + 60_000 }')
      await mishap(creation)
      await isSaved(key)
      await isReported('Saved')

      await mishap(await heldWrite(page.getByRole('switch')))
      await isReported(`${key} is now false.`)
      const { revision } = (await db.getEntry(key))!

      await click('Delete…')
      await mishap(await heldWrite(button('Delete')))
      await isReported('Deleted.')
      assert.equal(await db.get(key), undefined)

      await click('Undo this change…')
      await mishap(await heldWrite(button('Revert')))
      await isReported(`Reverted to revision ${revision}.`)
      assert.equal(await db.get(key), false)
    })
  }

  await suite.test('what is typed after an unconfirmed creation remains an edit of the key', async () => {
    await draftKey('retyped', 'first')
    await loseInOutage(await heldWrite(button('Create')))
    await value.fill('second')
    await page.unrouteAll()
    await isSaved('retyped')
    await holds('second')
    await click('Save')
    await until('the edit is saved', async () => (await db.get('retyped')) === 'second')
  })

  await suite.test('a deletion that has not reached the node is not reported as done', async () => {
    await db.put('spared', 1)
    await openKey('spared')
    await click('Delete…')
    await (await heldWrite(button('Delete'))).abort()
    await shows(main, 'may have been applied')
    await db.put('spared', 2)
    await holds('2')
    await value.fill('3')
    await db.delete('spared')
    await shows(alert, 'Conflict. The key was deleted')
    await holds('3')
    await click('Discard edit')
  })

  await suite.test('Enter in the name of a new key moves to its value', async () => {
    await visit('keys?new=true')
    await name.fill('entered')
    await page.keyboard.press('Enter')
    await page.keyboard.type('false')
    await holds('false')
    assert.equal(await db.get('entered'), undefined)
    await click('Create')
    await isSaved('entered')
    assert.equal(await db.get('entered'), false)
  })

  await suite.test('a new number that would not come back as typed needs a type', async () => {
    for (const [key, choice, expected] of [
      ['version', 'String', '1.10'],
      ['price', 'JSON', 1.1],
    ] as const) {
      await draftKey(key, '1.10')
      await click('Create')
      await shows(alert, 'The value 1.10 would come back as the number 1.1. Choose the type')
      await shows(type.locator(':checked'), 'Choose…')
      assert.equal(await db.get(key), undefined)
      if (key === 'version') await checkAppearance(page, 'keys-choose-type')
      await type.selectOption(choice)
      await click('Create')
      await isSaved(key)
      assert.equal(await db.get(key), expected)
    }
  })

  await suite.test('a new key whose name is taken links to that key, whatever its value', async () => {
    const { revision } = await db.put('taken', 'same')
    for (const text of ['other', 'same']) {
      await draftKey('taken', text)
      await click('Create')
      await button('Create')
        .and(page.getByRole('button', { disabled: false }))
        .waitFor()
      await shows(alert, 'Exists already.')
    }
    await checkAppearance(page, 'keys-exists')
    await alert.getByRole('link', { name: 'taken' }).click()
    await isOpen('taken')
    assert.equal((await db.getEntry('taken'))!.revision, revision)
  })

  await suite.test(
    '"Delete anyway" goes away when the user does something else, or the key is gone',
    async () => {
      await db.put('overtaken', false)
      await openKey('overtaken')
      const undo = async (): Promise<void> => {
        await click('Undo this change…')
        await click('Revert')
        await shows(toast, 'Reverted')
      }
      const flip = async (): Promise<void> => {
        await page.getByRole('switch').click()
        await shows(toast, 'is now')
      }
      for (const next of [undo, flip, () => value.fill('1'), () => db.delete('overtaken')]) {
        await click('Delete…')
        const { revision } = await db.put('overtaken', true)
        await shows(page.locator('summary').first(), `Revision ${revision} `)
        await click('Delete')
        await button('Delete anyway').waitFor()
        // The history can be ahead of the editor, and the switch would then be overtaken too. This button needs both.
        await button('Undo this change…').waitFor()
        await next()
        await button('Delete anyway').waitFor({ state: 'detached' })
        await shows(alert, /^$/)
        await button('Discard edit').dispatchEvent('click')
      }
    },
  )

  await suite.test('a search for a deleted key links to its history', async () => {
    await db.put('flags/gone', 'last value')
    await db.delete('flags/gone')
    const link = page.getByRole('link', { name: /^History of/ })
    await visit('keys?search=gone')
    await shows(main, 'To find a deleted key, search for its whole name.')
    assert.equal(await link.count(), 0)
    await visit('keys?prefix=flags/&search=gone')
    await shows(link, 'History of the key flags/gone')
    await db.put('flags/gone-too', 1)
    await visit('keys?search=flags/gone')
    await shows(main, '1 key contains')
    await link.click()
    await shows(page.getByRole('region', { name: 'History' }), /delete.*last value/)
    await checkAppearance(page, 'keys-deleted')
  })

  await suite.test('a lock offers "Release…" only to a token that may release it', async (t) => {
    for (const lock of ['all', 'no-delete', 'no-write', 'viewed'])
      await db.locks.enqueue({ name: lock, id: 'a', ttl: 600 })
    const grants = [
      { prefix: 'locks/all/', permissions: ['write', 'delete'] },
      { prefix: 'locks/no-delete/', permissions: ['write'] },
      { prefix: 'locks/no-write/', permissions: ['delete'] },
    ] as const
    const viewer = await db.tokens.create({ name: 'viewer', roles: ['viewer'], grants })
    const tab = await open(t, { url, token: viewer.token, view: 'locks' })
    const rows = tab.locator('tbody tr')
    await shows(rows, /^all .* Release… no-delete .* viewed /)
    assert.equal(await rows.getByRole('button').count(), 1)
    await checkAppearance(tab, 'locks-viewer')
  })
})
