// The console's views of locks, services, backups and the audit log: in Chromium, below a path behind nginx.

import assert from 'node:assert/strict'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Locator, Page } from 'playwright-core'
import { memoryNode, temporary } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { ADMIN, consoleCluster } from './nodes.ts'
import { checkAppearance, consoleBrowser, press, shows, typeInto } from './page.ts'
import { belowPath } from '../nginx.ts'

const MARKUP = '<img src=x onerror=alert(1)>'

const button = (within: Page | Locator, name: string): Locator =>
  within.getByRole('button', { name, exact: true })
const region = (page: Page, name: string): Locator => page.getByRole('region', { name, exact: true })
const rows = (within: Page | Locator): Locator => within.locator('tbody tr')
const hasRows = (within: Page | Locator, count: number): Promise<unknown> =>
  until(`the table has ${count} rows`, async () => (await rows(within).count()) === count)
const goTo = (page: Page, name: string): Promise<void> =>
  press(page.getByRole('navigation').getByRole('link', { name }))

test('the console behind nginx', async (suite) => {
  const dir = await temporary(suite)
  const plugins = { coordination: true, backup: { dir }, 'audit-log': true }
  const [cluster, open] = await Promise.all([consoleCluster(suite, { plugins }), consoleBrowser(suite)])
  const { db, nodes } = cluster
  const url = await belowPath(suite, cluster.url)
  const narrow = await cluster.token({
    name: 'billing',
    grants: [{ prefix: 'locks/billing', permissions: ['read'] }],
  })
  const page = await open(suite, { url, token: ADMIN, view: 'locks', timezoneId: 'Asia/Tokyo' })
  const [main, dialog] = [page.getByRole('main'), page.getByRole('dialog')]
  const [locks, services] = [region(page, 'Locks'), region(page, 'Services')]

  await suite.test('locks and services appear, and a release asks first', async () => {
    await shows(main, /No locks are held\..*No services are registered\./)
    const other = nodes[1]!.db
    const first = await other.lock('billing/run', { ttl: 600, value: MARKUP })
    const waiting = other.lock('billing/run', { ttl: 600, value: 'worker-2' })
    await other.lock('uploads', { ttl: 600, permits: 3, value: { host: 'web-1' } })
    await other.register('search', { address: 'http://127.0.0.1:8080', meta: { zone: MARKUP }, ttl: 600 })
    await other.register('mail', { address: 'mail-1:25', ttl: 600 })
    await other.put('services/notes', 'not an instance')
    await shows(locks, `billing/run ${MARKUP} ${first.token} 1 of 1 1 `)
    await shows(locks, /uploads \{"host":"web-1"\} \d+ 1 of 3 0 /)
    await shows(services, `search http://127.0.0.1:8080 {"zone":"${MARKUP}"}`)
    await shows(services, /mail mail-1:25 \d+ min/)
    await hasRows(services, 2)
    await checkAppearance(page, 'locks')

    await press(button(locks, 'Release…').first())
    await shows(dialog, 'Release billing/run?')
    await page.keyboard.press('Escape')
    await dialog.waitFor({ state: 'detached' })
    assert.equal((await db.locks.list({ name: 'billing/run' }))[0]!.holders[0]!.token, first.token)
    await press(button(locks, 'Release…').first())
    await press(button(dialog, 'Release'))
    await shows(main, 'Released billing/run.')
    const second = await waiting
    await shows(locks, `worker-2 ${second.token} 1 of 1 0 `)

    // The lock passes on while the question is open.
    await press(button(locks, 'Release…').first())
    await dialog.waitFor()
    await second.release()
    const third = await other.lock('billing/run', { ttl: 600 })
    await press(button(dialog, 'Release'))
    await shows(main, 'This holder had already lost or released the lock.')
    assert.equal((await db.locks.list({ name: 'billing/run' }))[0]!.holders[0]!.token, third.token)
  })

  await suite.test('locks and services are listed by prefix, in pages', async () => {
    const names = Array.from({ length: 51 }, (_, at) => `job-${100 + at}`)
    await Promise.all(names.map((name) => db.locks.enqueue({ name, id: 'a', ttl: 600 })))
    await db.putMany(names.map((name) => ({ key: `services/${name}/a`, value: { id: 'a', address: name } })))
    for (const list of [locks, services]) {
      await list.getByRole('searchbox').fill('job-')
      await shows(rows(list), /^job-100 .* job-149 (?!.*job-150)/)
      await button(list, 'Next').press('Enter')
      await shows(rows(list), /^job-150 /)
      assert.ok(await button(list, 'Next').isDisabled())
      await button(list, 'Previous').press('Enter')
      await hasRows(list, 50)
      await list.getByRole('searchbox').fill('none')
      await shows(list, 'match on this page.')
    }
  })

  await suite.test('a backup is created, verified, downloaded and restored', async () => {
    await db.putMany(['flags/a', 'flags/b', 'other'].map((key) => ({ key, value: 'old' })))
    await goTo(page, 'Backups')
    await shows(main, 'There are no backups.')
    await press(button(page, 'Create backup'))
    await hasRows(page, 1)
    const { name } = (await db.backup.list())[0]!
    await shows(rows(page), /^concord_backup_\S+ \d{4}-/)
    await press(button(page, 'Verify'))
    await shows(main, `${name} is intact.`)
    const [file] = await Promise.all([page.waitForEvent('download'), press(button(page, 'Download'))])
    const content = await readFile(join(dir, name))
    assert.deepEqual([file.suggestedFilename(), await readFile(await file.path())], [name, content])

    await db.putMany(['flags/a', 'flags/c', 'flags/d', 'other'].map((key) => ({ key, value: 'new' })))
    const values = () => Promise.all(['flags/a', 'flags/c', 'other'].map((key) => db.get(key)))
    await typeInto(page.getByLabel('Restore only'), 'flags/')
    await press(button(page, 'Restore…'))
    await shows(dialog, /start with flags\/ .* 0 added, 1 changed, 2 deleted\./)
    await press(button(dialog, 'Cancel'))
    await shows(main, 'None is scheduled.')
    assert.deepEqual(await values(), ['new', 'new', 'new'])
    await press(button(page, 'Restore…'))
    await press(button(dialog, 'Restore'))
    await shows(main, 'Restored at revision')
    assert.deepEqual(await values(), ['old', undefined, 'new'])

    await typeInto(page.getByLabel('Restore only'), '')
    await press(button(page, 'Restore…'))
    await shows(dialog, 'All keys of the cluster')
    await checkAppearance(page, 'restore')
    await writeFile(join(dir, '<b>50% #1.backup'), content.subarray(0, -20))
    await press(button(dialog, 'Restore'))
    await until('all keys are restored', async () => (await db.get('other')) === 'old')

    const damaged = rows(page).filter({ hasText: '<b>50% #1.backup' })
    await press(button(damaged, 'Verify'))
    await shows(main, '<b>50% #1.backup is damaged.')
    await press(button(damaged, 'Restore…'))
    await shows(page.getByRole('alert'), 'Failed.')
    await checkAppearance(page, 'backups')

    const foreign = await memoryNode(suite, { plugins: { backup: { dir } } })
    await foreign.backup.create()
    await press(button(damaged, 'Verify'))
    await shows(rows(page).first(), 'another cluster')
  })

  await suite.test('a narrow token sees only its locks, and is told what is forbidden', async (t) => {
    await db.locks.enqueue({ name: 'billing/mail', id: 'a', ttl: 600 })
    const own = await open(t, { url, token: narrow, view: 'locks' })
    await shows(rows(own), /^billing\/mail (?!.*(?:uploads|job-))/)
    await shows(region(own, 'Services'), 'Forbidden.')
    await press(button(own, 'Release…').first())
    await press(button(own.getByRole('dialog'), 'Release'))
    await shows(region(own, 'Locks'), 'Forbidden.')
    await goTo(own, 'Backups')
    await shows(region(own, 'Backups'), /^Backups Forbidden\./)
    await goTo(own, 'Audit')
    await shows(region(own, 'Audit log'), 'Forbidden.')
  })

  await suite.test('the audit log is searched by key, caller, operation, result and time', async () => {
    await Promise.all(Array.from({ length: 120 }, (_, at) => db.put('counter', at)))
    await db.audit.log({ operation: 'login', user: 'ada', metadata: { note: MARKUP } })
    const { revision } = await db.with({ token: ADMIN }).put(MARKUP, 1)
    await assert.rejects(db.with({ token: narrow }).put(MARKUP, 2), { code: 'FORBIDDEN' })
    const search = async (label: string, text: string): Promise<void> => {
      await typeInto(page.getByLabel(label, { exact: true }), text)
      await page.keyboard.press('Enter')
    }
    await goTo(page, 'Audit')
    await shows(rows(page).first(), /put pseudonym [\da-f]{8} billing FORBIDDEN/)
    await shows(rows(page).nth(2), /login in audit\.log \{"note":"<img .* for pseudonym [\da-f]{8} ok/)
    await search('Key', 'counter')
    await shows(rows(page).first(), 'put counter via application ok')
    await hasRows(page, 100)
    await button(page, 'Show more').press('Enter')
    await hasRows(page, 120)
    assert.equal(await button(page, 'Show more').count(), 0)

    await page.getByLabel('Key', { exact: true }).focus()
    await search('Key', MARKUP)
    await shows(rows(page).last(), `put ${MARKUP} bootstrap ok ${revision}`)
    await hasRows(page, 2)
    // The fields and the table have the time of the browser, which is not UTC.
    const second = (await rows(page).last().locator('time').innerText()).replace(' ', 'T').replace(/:00$/, '')
    await page.getByLabel('From', { exact: true }).fill(second)
    await page.getByLabel('To', { exact: true }).fill(second)
    await page.getByLabel('Result').selectOption('ok')
    await press(button(page, 'Search'))
    await hasRows(page, 1)
    await page.reload()
    await shows(rows(page), `bootstrap ok ${revision}`)
    assert.equal(await page.getByLabel('To', { exact: true }).inputValue(), second)
    await page.getByLabel('To', { exact: true }).fill('2001-01-01T00:00')
    await press(button(page, 'Search'))
    await shows(main, 'No entries match.')

    await goTo(page, 'Audit')
    await press(rows(page).first().getByRole('link', { name: 'billing' }))
    await shows(rows(page), /^(?!.*bootstrap).*locks\.release.* billing FORBIDDEN/)
    await checkAppearance(page, 'audit')
    await search('Operation', 'put')
    await hasRows(page, 1)
    // The test fails at its end if this search is sent, with the secret in its URL.
    await search('Caller', narrow)
    assert.equal(await page.locator('input:invalid').count(), 1)
  })

  await suite.test('without its plugin, a view shows the line of config', async (t) => {
    const bare = await memoryNode(t, { plugins: { console: true, http: { port: 0 } } })
    const own = await open(t, { url: bare.plugin('http').url!, view: 'locks' })
    for (const [view, plugin] of [
      ['Locks', 'coordination'],
      ['Backups', 'backup'],
      ['Audit', "'audit-log'"],
    ] as const) {
      await goTo(own, view)
      await shows(own.getByRole('main'), `plugins: { ${plugin}: true }`)
    }
    await checkAppearance(own, 'plugin-off')
  })
})
