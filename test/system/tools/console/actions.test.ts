/** The console tells the truth when other writers, lost responses, outages or a hasty user get in an action's way. */
import assert from 'node:assert/strict'
import { exec } from 'node:child_process'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import type { Locator, Page, Route } from 'playwright-core'
import { startNode } from '../../../support/cli/command.ts'
import { memoryNode, temporary } from '../../../support/node.ts'
import { freePorts } from '../../../support/ports.ts'
import { until } from '../../../support/until.ts'
import { AUDIT_LOG } from './nodes.ts'
import { consoleBrowser, MANY_SUBTESTS, shows, signIn } from './page.ts'

const COMMAND = new URL('../../../../dist/runtime/cli/concord.js', import.meta.url)
const SAVE = '**/console/save'
const API = '**/api/v1/**'

const button = (within: Page | Locator, name: string): Locator =>
  within.getByRole('button', { name, exact: true })

test("the console's actions", MANY_SUBTESTS, async (suite) => {
  const plugins = {
    console: true,
    http: { port: 0 },
    auth: { embedded: 'trusted' },
    coordination: true,
    backup: { dir: await temporary(suite) },
    'audit-log': AUDIT_LOG,
  } as const
  const [db, open] = await Promise.all([memoryNode(suite, { plugins }), consoleBrowser(suite)])
  const url = db.plugin('http').url!
  const { token } = await db.tokens.create({ name: 'operator', roles: ['admin'] })
  const page = await open(suite, { url, token, view: 'keys' })
  suite.afterEach(() => page.unrouteAll())
  const [main, dialog, alert] = [page.getByRole('main'), page.getByRole('dialog'), page.getByRole('alert')]
  const [toast, rows] = [page.locator('.toast'), page.locator('tbody tr')]
  const value = page.getByRole('textbox', { name: 'Value' })
  const name = page.getByRole('textbox', { name: 'Key', exact: true })

  const click = (label: string): Promise<void> => button(page, label).click()
  const visit = (view: string): Promise<unknown> => page.evaluate(`location.hash = '#/${view}'`)
  const holds = (text: string): Promise<unknown> =>
    until(`the editor holds ${text}`, async () => (await value.inputValue()) === text)
  const openKey = async (key: string): Promise<void> => {
    await visit(`keys?prefix=none&key=${key}`)
    await page.getByRole('region', { name: key, exact: true }).getByRole('textbox').waitFor()
  }
  const isSaved = async (key: string, expected: string): Promise<void> => {
    await until(`${key} is ${expected}`, async () => (await db.get(key)) === expected)
    await shows(toast, `Saved as revision ${(await db.getEntry(key))!.revision}.`)
  }
  /** Resolves, once `start` has caused the request, with the means to answer it. */
  const held = async (path: string, start: () => Promise<unknown>): Promise<Route> => {
    const { promise, resolve } = Promise.withResolvers<Route>()
    await page.route(path, resolve, { times: 1 })
    await start()
    return promise
  }

  await suite.test('an overwrite gives the key the expiry that the form showed', async () => {
    for (const [key, before, meanwhile, text] of [
      ['permanent', undefined, 600, 'Afterwards the key does not expire. At present it expires in'],
      ['expiring', 36_000, undefined, 'Afterwards the key expires in 10 h. At present it does not expire.'],
    ] as const) {
      await db.put(key, 'old', { ttl: before })
      await openKey(key)
      await value.fill('mine')
      await db.put(key, 'theirs', { ttl: meanwhile })
      await click('Overwrite…')
      await shows(page.locator('select').last().locator(':checked'), before ? 'As before' : 'Never')
      await shows(dialog, text)
      await click('Overwrite')
      await isSaved(key, 'mine')
    }
    assert.equal(await db.ttl('permanent'), null)
    assert.equal(Math.round((await db.ttl('expiring'))! / 3600), 10)

    await openKey('permanent')
    await value.fill('again')
    await db.touch('permanent', 600)
    await click('Overwrite…')
    await click('Overwrite')
    await isSaved('permanent', 'again')
    assert.equal(await db.ttl('permanent'), null)
  })

  await suite.test('one slow load does not hide later changes', async () => {
    await db.put('stalled', 'first')
    await openKey('stalled')
    const load = await held('**/kv/bulk/get', () => db.put('stalled', 'second'))
    // For the page, the node takes an hour to answer.
    await page.evaluate(
      '{ const now = performance.now.bind(performance); performance.now = () => now() + 3_600_000 }',
    )
    await load.continue()
    await holds('second')
    await db.put('stalled', 'third')
    await holds('third')
  })

  await suite.test('the draft of a new key is kept or discarded as a whole', async () => {
    const draft = async (key: string): Promise<void> => {
      await name.fill(key)
      await value.fill('typed')
    }
    await visit('keys?prefix=flags/&new=true')
    await draft('flags/dropped')
    await click('Discard edit')
    assert.deepEqual([await name.inputValue(), await value.inputValue()], ['flags/', ''])
    await draft('flags/dropped')
    await page.keyboard.press('Escape')
    await click('Discard')
    await name.waitFor({ state: 'detached' })
    await click('New key')
    assert.deepEqual([await name.inputValue(), await value.inputValue()], ['flags/', ''])

    await draft('flags/kept')
    await visit('locks')
    await shows(main, 'No locks are held.')
    await page.goBack()
    const save = await held(SAVE, () => click('Create'))
    await visit('locks')
    await shows(main, 'No locks are held.')
    await save.continue()
    await isSaved('flags/kept', 'typed')
    assert.match(page.url(), /#\/locks$/)
  })

  await suite.test('a key that keeps changing can be overwritten, reverted and deleted anyway', async () => {
    const { revision } = await db.put('busy', 'first')
    await openKey('busy')
    await value.fill('mine')
    await db.put('busy', 'theirs')
    for (const [start, action, expected] of [
      ['Overwrite…', 'Overwrite', 'mine'],
      [`Revert to revision ${revision}…`, 'Revert', 'first'],
      ['Delete…', 'Delete', undefined],
    ] as const) {
      if (action === 'Revert') {
        // The history follows the key with a delay. While the wanted change is its newest, a click would close it.
        await shows(page.locator('summary').first(), `Revision ${(await db.getEntry('busy'))!.revision} `)
        await page.locator('summary', { hasText: `Revision ${revision} ` }).click()
      }
      await click(start)
      await dialog.waitFor()
      await db.put('busy', 'during the question')
      await click(action)
      await shows(alert, 'The key has changed meanwhile')
      assert.equal(await db.get('busy'), 'during the question')
      await db.put('busy', 'after the question')
      await click(`${action} anyway`)
      await until(`the key is ${expected}`, async () => (await db.get('busy')) === expected)
      await shows(alert, /^$/)
    }
  })

  await suite.test('a double click writes once, even if the node answers between the clicks', async (t) => {
    await page.evaluate(`{
      const send = fetch
      globalThis.writes = 0
      globalThis.fetch = (url, init) => (/save|pause|resume/.test(url.pathname) && writes++, send(url, init))
    }`)
    const twice = async (target: Locator, isDone: () => Promise<unknown>): Promise<void> => {
      await target.click()
      await isDone()
      await target.hover()
      await page.mouse.down({ clickCount: 2 })
      await page.mouse.up({ clickCount: 2 })
      assert.equal(await page.evaluate('writes--'), 1)
    }
    await db.put('clicked', false)
    await openKey('clicked')
    await twice(page.getByRole('switch'), () =>
      page.getByRole('switch', { checked: true, disabled: false }).waitFor(),
    )
    await value.fill('"once"')
    await twice(button(page, 'Save'), () => isSaved('clicked', 'once'))
    await page.keyboard.press('Enter')
    assert.equal(await page.evaluate('writes'), 0)
    const schedule = await db.schedule('yearly', '0 0 1 1 *', () => {})
    t.after(() => schedule.close())
    await visit('schedules')
    await twice(page.getByRole('button', { name: /Pause|Resume/ }), () =>
      page.getByRole('button', { name: 'Resume', disabled: false }).waitFor(),
    )
  })

  await suite.test('a save whose response is lost is recognized, at once or after the outage', async () => {
    // The page reads the key back for at most 2 s, which a busy machine can exceed.
    await page.evaluate('void (AbortSignal.timeout = () => new AbortController().signal)')
    await visit('keys?new=true')
    await name.fill('lost')
    await value.fill('created')
    let save = await held(SAVE, () => click('Create'))
    await save.fetch()
    await save.abort()
    await isSaved('lost', 'created')

    await shows(main, 'Revision')
    await value.fill('repeated')
    save = await held(SAVE, () => click('Save'))
    await save.fetch()
    await save.continue()
    await isSaved('lost', 'repeated')

    await value.fill('late')
    save = await held(SAVE, () => click('Save'))
    await page.route(API, (route) => route.abort())
    await save.fetch()
    await save.abort()
    await shows(alert, 'it may have been applied')
    await page.unrouteAll()
    await isSaved('lost', 'late')
    await shows(page.locator('.notice'), /^$/)
  })

  await suite.test('the errors of an outage end with it', async () => {
    await openKey('lost')
    await value.fill('never sent')
    await page.route(API, (route) => route.abort())
    await click('Save')
    await page.getByLabel('Prefix').fill('lo')
    await page.getByLabel('Search').fill('st')
    await shows(page.locator('form').getByRole('alert'), 'The node does not respond.')
    await page.waitForURL(/search=st/)
    await shows(page.getByRole('group', { name: 'List' }), 'The node does not respond.')
    await page.unrouteAll()
    await shows(alert, /^$/)
    await shows(main, /Saving lost was interrupted, and may have been applied\..* contains "st"/)
    await click('Save')
    await isSaved('lost', 'never sent')
    await shows(page.locator('.notice'), /^$/)
  })

  await suite.test('an action that fails after a change of the view is reported there', async () => {
    const { id } = await db.tokens.create({ name: 'deploy', roles: ['viewer'] })
    await visit('tokens')
    await button(rows.filter({ hasText: 'deploy' }), 'Revoke…').click()
    const revocation = await held(`**/tokens/${id}`, () => click('Revoke'))
    await visit('locks')
    await shows(main, 'No locks are held.')
    await revocation.fulfill({
      status: 507,
      json: { error: { code: 'STORAGE_FULL', message: 'the disk is full' } },
    })
    await shows(alert, 'Revoking deploy has failed. The disk is full.')
    await visit('schedules')
    await click('Dismiss')
    await shows(alert, /^$/)
  })

  await suite.test(
    'the preview of a restore names a prefix without keys, and resumed schedules',
    async (t) => {
      const schedule = await db.schedule('invoices', '0 0 1 1 *', () => {})
      t.after(() => schedule.close())
      await db.backup.create()
      await db.schedules.pause({ name: 'invoices' })
      await visit('backups')
      await click('Restore…')
      await shows(dialog, 'These paused schedules are resumed: invoices.')
      await shows(dialog, 'Locks, rate limits and caches are reset.')
      await click('Cancel')
      await page.getByLabel('Restore only').fill('flgas/')
      await click('Restore…')
      await shows(dialog, 'No key would change. Neither the backup nor the store has a key with this prefix.')
      assert.doesNotMatch(await dialog.innerText(), /are reset/)
      await click('Restore')
      await shows(toast, 'The restore has changed no key.')

      // To leave the view ends the preview, which is no failure.
      await held('**/restore', () => click('Restore…'))
      await visit('audit?key=flgas/')
      await shows(rows.first(), /backup\.restore concord_backup\S+ prefix that covers flgas\/ operator ok/)
      await shows(rows.last(), /backup\.restore preview concord_backup\S+ prefix flgas\/ /)
      assert.equal(await page.locator('.notice').count(), 0)
    },
  )

  await suite.test('the audit log shows as a change of a key only what has changed it', async () => {
    await db.putMany(['named', 'other'].map((key) => ({ key, value: 1 })))
    await db.delete('named')
    await db.deleteMany(['named', 'other'])
    await db.deleteMany(['named'])
    await visit('audit?key=named')
    await shows(rows.first(), /deleteMany named via application ok changed nothing$/)
    await shows(rows.nth(1), / delete named via application ok \d+$/)
  })

  await suite.test('the preview of a restore counts a key that would begin to expire', async () => {
    await db.put('trial/acme', 'on', { ttl: 600 })
    const backup = await db.backup.create()
    await db.put('trial/acme', 'on')
    await visit('backups')
    await page.getByLabel('Restore only').fill('trial/')
    await button(rows.filter({ hasText: backup.name }), 'Restore…').click()
    await shows(dialog, 'Keys: 0 added, 1 changed, 0 deleted.')
    await click('Restore')
    await shows(toast, 'Restored at revision')
  })

  await suite.test('the audit log lists the restore of a key, and the release of a lock', async () => {
    await visit('audit?key=trial/acme')
    await shows(rows.first(), /backup\.restore \S+ prefix that covers trial\/acme operator ok/)
    await db.locks.enqueue({ name: 'nightly', id: 'a', ttl: 600 })
    await visit('locks')
    await click('Release…')
    await click('Release')
    await shows(toast, 'Released nightly.')
    await visit('audit?key=nightly')
    await shows(rows, /locks\.release nightly operator ok .* locks\.enqueue nightly via application ok$/)
  })

  await suite.test('the list of tokens stays current, and the audit log knows a revoked name', async () => {
    await visit('tokens')
    await shows(rows, 'operator')
    const intern = await db.tokens.create({ name: 'intern', roles: ['editor'] })
    await shows(rows, 'intern')
    await db.with({ token: intern.token }).put('by-intern', 1)
    await db.tokens.revoke({ id: intern.id })
    await shows(rows, /^(?!.*intern).*operator/)
    await visit('audit')
    await page.getByLabel('Caller').fill('intern')
    await click('Search')
    await shows(rows, /^\S+ \S+ UTC \S+ put pseudonym \w+ intern ok \d+$/)
  })

  await suite.test('the next user sees nothing of the session before', async (t) => {
    const viewer = await db.tokens.create({ name: 'viewer', roles: ['viewer'] })
    await Promise.all([db.put('handed-over', 1), db.backup.create()])
    const own = await open(t, { url, token, view: 'backups' })
    // Messages no longer end by themselves.
    await own.evaluate(`{
      const start = setTimeout
      globalThis.setTimeout = (run, ms) => (ms === 6000 ? 0 : start(run, ms))
    }`)
    const late = Promise.withResolvers<Route>()
    await own.route('**/verify', late.resolve)
    await button(own, 'Verify').first().click()
    const verification = await late.promise
    await own.evaluate(`location.hash = '#/keys?key=handed-over'`)
    const editor = own.getByRole('region', { name: 'handed-over', exact: true }).getByRole('textbox')
    await editor.fill('2')
    await button(own, 'Save').click()
    await shows(own.locator('.toast'), 'Saved as revision')
    await editor.fill('"a draft"')
    await button(own, 'Sign out').click()
    await signIn(own, viewer.token)
    assert.match(own.url(), /#\/keys$/)
    await Promise.all([own.waitForResponse('**/verify'), verification.continue()])
    await own.evaluate(`location.hash = '#/keys?key=handed-over'`)
    await until('the value is shown', async () => (await editor.inputValue()) === '2')
    assert.deepEqual(await own.locator('.toast, .failure').allInnerTexts(), [''])
  })

  await suite.test('a token that may read nothing is signed out when it is revoked', async () => {
    const writer = await db.tokens.create({
      name: 'writer',
      grants: [{ prefix: 'in/', permissions: ['write'] }],
    })
    await click('Sign out')
    await signIn(page, writer.token)
    await shows(main, 'Only a token with the permission admin')
    await db.tokens.revoke({ id: writer.id })
    await shows(alert, 'The token was refused.')
  })

  await suite.test('the command on the sign-in page gives a token that signs in', async (t) => {
    const [cwd, [port]] = await Promise.all([temporary(t), freePorts(1)])
    const config = { storage: { dir: './data' }, plugins: { console: true, auth: true, http: { port } } }
    await writeFile(join(cwd, 'concord.config.json'), JSON.stringify(config))
    await startNode(t, cwd)
    const first = await open(t, { url: `http://127.0.0.1:${port}` })
    // The project has the package, and no command of it is on the PATH.
    const [bin, script] = [join(cwd, 'node_modules', '.bin'), fileURLToPath(COMMAND)]
    await mkdir(bin, { recursive: true })
    await writeFile(join(bin, 'concord-kv'), `#!/bin/sh\nexec node '${script}' "$@"\n`, { mode: 0o755 })
    const { PATH } = process.env
    const env = { PATH, HOME: cwd, npm_config_offline: 'true', npm_config_update_notifier: 'false' }
    const hint = await first.locator('.sign-in code').innerText()
    const { stdout } = await promisify(exec)(hint, { cwd, env })
    await signIn(first, /sk_concord_[\w.-]+/.exec(stdout)![0])
  })
})
