// The console's views of locks, services, schedules, rate limits, caches, tokens, backups and the audit log: in Chromium, below a path behind nginx.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { hostname } from 'node:os'
import { test } from 'node:test'
import type { Locator, Page } from 'playwright-core'
import type { ScheduledRun } from '../../../../plugins/coordination/schedules/types.ts'
import { memoryNode, temporary } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { ADMIN, AUDIT_LOG, consoleCluster } from './nodes.ts'
import {
  checkAppearance,
  checkTablet,
  consoleBrowser,
  MANY_SUBTESTS,
  press,
  shows,
  signIn,
  typeInto,
} from './page.ts'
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

test('the console behind nginx', MANY_SUBTESTS, async (suite) => {
  const dir = await temporary(suite)
  const plugins = { coordination: true, cache: true, backup: { dir }, 'audit-log': AUDIT_LOG }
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
    await other.locks.enqueue({
      name: 'video',
      id: 'a',
      ttl: 600,
      process: { host: MARKUP, pid: 7, sinceMs: 0 },
    })
    await other.locks.enqueue({ name: 'without-process', id: 'b', ttl: 600 })
    await shows(locks, `billing/run ${MARKUP} ${hostname()}, pid ${process.pid} `)
    await shows(locks, ` ${first.token} 1 of 1 1 `)
    await shows(locks, /uploads \{"host":"web-1"\} \S+ pid \d+ \S+ \S+ UTC\+9 \d+ 1 of 3 0 /)
    await shows(locks, `video a ${MARKUP}, pid 7 1970-01-01 09:00:00 UTC+9 `)
    await shows(locks, /without-process b \d+ 1 of 1 0 /)
    await shows(services, `search http://127.0.0.1:8080 {"zone":"${MARKUP}"}`)
    await shows(services, /mail mail-1:25 \d+ min/)
    await hasRows(services, 2)
    await checkAppearance(page, 'locks')
    await checkTablet(page, 'locks')

    await press(button(locks, 'Release…').first())
    await shows(dialog, 'Release billing/run?')
    await page.keyboard.press('Escape')
    await page.locator('dialog').waitFor({ state: 'detached' })
    assert.equal((await db.locks.list({ name: 'billing/run' }))[0]!.holders[0]!.token, first.token)
    await press(button(locks, 'Release…').first())
    await press(button(dialog, 'Release'))
    await shows(main, 'Released billing/run.')
    const second = await waiting
    await shows(locks, new RegExp(`worker-2 \\S+ pid \\d+ \\S+ \\S+ UTC\\+9 ${second.token} 1 of 1 0 `))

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

  await suite.test('a schedule shows its last run with host and outcome, and its next', async (t) => {
    await goTo(page, 'Schedules')
    await shows(main, 'There are no schedules.')
    const other = nodes[1]!.db
    const isFailing = Promise.withResolvers<void>()
    const fail = () => isFailing.promise.then(() => Promise.reject(new Error(MARKUP)))
    const [yearly, broken, working] = await Promise.all([
      other.schedule('new-year', '0 0 1 1 *', () => {}, { timeZone: 'Europe/Berlin' }),
      other.schedule(MARKUP, '* * * * * *', fail, { ttl: 600, onError() {} }),
      other.schedule('report', '* * * * * *', () => {}, { ttl: 600 }),
    ])
    t.after(() => Promise.all([yearly, broken, working].map((schedule) => schedule.close())))
    const row = (name: string): Locator => rows(page).filter({ hasText: name })
    await shows(row('new-year'), /^new-year 0 0 1 1 \* Europe\/Berlin never \d{4}-01-01 08:00:00 UTC\+9/)
    await shows(row(MARKUP), ` so far running ${hostname()}, pid ${process.pid}`)
    await shows(row(MARKUP), /\d+ waiting/)
    const closing = broken.close({ interrupt: false })
    isFailing.resolve()
    await closing
    await shows(row(MARKUP), `failed ${MARKUP} ${hostname()}`)
    await shows(row('report'), /^report .* UTC \d{4}-\S+ \S+ UTC\+9 [\d.]+ m?s ok .* \d+ ok Run now… Pause$/)
    await checkAppearance(page, 'schedules')
    await checkTablet(page, 'schedules')
    // The fake clock cannot cancel the real timer of an earlier message, which would then remove a later message.
    await shows(page.locator('.toast'), /^$/)
    await page.clock.setFixedTime(Date.now() + 3_600_000)
    await shows(row(MARKUP), 'overdue')
    await page.clock.setSystemTime(Date.now())
    await page.getByRole('searchbox').fill('rep')
    await hasRows(page, 1)
  })

  await suite.test('a schedule is paused, run by hand and resumed', async (t) => {
    const job = ({ attempt, signal }: ScheduledRun) =>
      attempt === 1 ? Promise.reject(new Error('the first attempt')) : once(signal, 'abort')
    const options = { retries: 1, retryDelayMs: 0, ttl: 600, onError() {} }
    const schedule = await nodes[1]!.db.schedule('invoices', '0 0 1 1 *', job, options)
    t.after(() => schedule.close())
    const isPaused = async () => (await db.schedules.list({ prefix: 'invoices' }))[0]!.isPaused
    await page.getByRole('searchbox').fill('invoices')
    await shows(rows(page), /^invoices .* Pause$/)
    await press(button(page, 'Pause'))
    await shows(rows(page), /never paused Run now… Resume$/)
    assert.equal(await isPaused(), true)
    await button(page, 'Resume').click()
    await shows(rows(page), / Pause$/)
    assert.equal(await isPaused(), false)
    await button(page, 'Run now…').click()
    await press(button(dialog, 'Run now'))
    await shows(main, 'Requested a run of invoices.')
    await shows(rows(page), /manual attempt 2 .* so far running/)
    await schedule.close()
    await shows(rows(page), /attempt 2 [\d.]+ m?s interrupted .* 1 failed, 1 interrupted/)
  })

  await suite.test('missed times are shown', async (t) => {
    const last = { plannedMs: 0, startedMs: 0, host: 'web-1', pid: 7, outcome: 'lost' }
    const schedule = { name: 'late', cron: '@daily', timeZone: 'UTC', nextMs: null, last, waiting: 0 }
    const data = [{ ...schedule, isPaused: false, lastMissedMs: 0, counts: { missed: 2 } }]
    await page.route('**/api/v1/schedules?*', (route) => route.fulfill({ json: { data } }))
    t.after(() => page.unrouteAll())
    await page.getByRole('searchbox').fill('')
    await shows(rows(page).first(), '2 missed last missed 1970-01-01 09:00:00 UTC+9 Run now… Pause')
    await shows(rows(page), /^late @daily UTC 1970-01-01 09:00:00 UTC\+9 lost web-1, pid 7 none /)
  })

  await suite.test('the counter of a rate limit is found and reset', async () => {
    await goTo(page, 'Rate limits')
    await shows(main, 'No counters.')
    const rule = { limit: 1, window: 600, blockFor: 3600 }
    for (const key of ['login/ada', 'login/ada', 'login/bob', MARKUP]) await db.limits.take({ key, ...rule })
    await shows(
      rows(page),
      /^login\/ada blocked for \d+ min fixed-window 10 min 1 \d+ min Reset… login\/bob /,
    )
    await shows(rows(page).last(), `${MARKUP} fixed-window`)
    await checkAppearance(page, 'limits')
    await Promise.all(
      Array.from({ length: 51 }, (_, at) => db.limits.take({ key: `ip/${100 + at}`, ...rule })),
    )
    await page.getByRole('searchbox').fill('ip/')
    await hasRows(page, 50)
    await button(page, 'Next').click()
    await shows(rows(page), /^ip\/150 /)
    await page.getByRole('searchbox').fill('login/a')
    await shows(rows(page), /^login\/ada /)
    await press(button(page, 'Reset…'))
    await press(button(dialog, 'Reset'))
    await shows(main, /No counters begin with "login\/a"\. Reset login\/ada\./)
    assert.equal((await db.limits.take({ key: 'login/ada', ...rule })).ok, true)
    assert.equal((await db.limits.take({ key: 'login/bob', ...rule })).ok, false)
  })

  await suite.test('schedules and rate limits offer only what the token may do', async (t) => {
    const { id, token } = await db.tokens.create({
      name: 'support',
      grants: [
        ...['schedules/', 'limits/login/'].map((prefix) => ({ prefix, permissions: ['read' as const] })),
        ...['schedules/report/', 'limits/login/b'].map((prefix) => ({
          prefix,
          permissions: ['write' as const],
        })),
      ],
    })
    t.after(() => db.tokens.revoke({ id }))
    const own = await open(t, { url, token, view: 'schedules', timezoneId: 'America/St_Johns' })
    const refused: string[] = []
    own.on('response', (response) => void (response.status() === 403 && refused.push(response.url())))
    await shows(rows(own).last(), /^report .* Run now… Pause$/)
    await shows(rows(own).filter({ hasText: 'new-year' }), /-12-31 19:30:00 UTC-3:30$/)
    await checkAppearance(own, 'schedules-narrow-token')
    await goTo(own, 'Rate limits')
    await shows(rows(own), /^login\/ada [^…]* login\/bob .* Reset…$/)
    await own.getByRole('searchbox').fill('ip/')
    await shows(own.getByRole('alert'), 'only those that begin with "login/".')
    assert.deepEqual(refused, [])
  })

  await suite.test('caches are listed, and a token that may write one clears it', async (t) => {
    await goTo(page, 'Caches')
    await shows(main, 'No caches.')
    for (const name of [MARKUP, 'pages', 'private']) await db.cache(name).set('a', 1)
    await hasRows(page, 3)
    await shows(main, /B of [\d.]+ MiB used/)
    await checkAppearance(page, 'caches')
    const { id, token } = await db.tokens.create({
      name: 'editor',
      grants: [
        { prefix: 'cache/<', permissions: ['read', 'write'] },
        { prefix: 'cache/pages', permissions: ['read'] },
      ],
    })
    t.after(() => db.tokens.revoke({ id }))
    const own = await open(t, { url, token, view: 'caches' })
    await hasRows(own, 2)
    await shows(rows(own).filter({ hasText: MARKUP }), / 1 \d+ B Clear…$/)
    await shows(rows(own).filter({ hasText: 'pages' }), /^pages 1 \d+ B$/)
    await press(button(own, 'Clear…'))
    await shows(own.getByRole('dialog'), `Clear ${MARKUP}?`)
    assert.equal(await db.cache(MARKUP).get('a'), 1)
    await press(button(own.getByRole('dialog'), 'Clear'))
    await shows(own.getByRole('main'), `Cleared ${MARKUP}.`)
    assert.deepEqual([await db.cache(MARKUP).get('a'), await db.cache('pages').get('a')], [undefined, 1])
  })

  await suite.test('a backup is created, verified, downloaded and restored', async () => {
    await db.putMany(['flags/a', 'flags/b', 'other'].map((key) => ({ key, value: 'old' })))
    await goTo(page, 'Backups')
    await shows(main, 'There are no backups.')
    await press(button(page, 'Create backup'))
    await hasRows(page, 1)
    const { name } = (await db.backup.list())[0]!
    await shows(rows(page), /^concord_backup_\S+ \S+ \S+ UTC\+9 n1 /)
    await shows(main, 'list their own backups. Other members: n2, n3.')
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

    await nodes[1]!.db.backup.create()
    await press(button(damaged, 'Verify'))
    const creator = rows(page).first().getByRole('link', { name: 'n2' })
    assert.equal(await creator.getAttribute('href'), `${nodes[1]!.url}/console#/backups`)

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
    await assert.rejects(db.with({ token: narrow }).locks.release({ name: 'billing/mail', id: 'a' }), {
      code: 'FORBIDDEN',
    })
    const refused: string[] = []
    own.on('response', (response) => void (response.ok() || refused.push(response.url())))
    for (const view of ['Backups', 'Audit', 'Tokens']) {
      await goTo(own, view)
      await shows(own.getByRole('main'), RegExp(`^${view} Only a token with the permission admin`))
    }
    assert.deepEqual(refused, [])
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
    await shows(rows(page).first(), / n1 put pseudonym [\da-f]{8} billing FORBIDDEN/)
    await shows(rows(page).nth(2), /login in audit\.log \{"note":"<img .* for pseudonym [\da-f]{8} ok/)
    await search('Key', 'counter')
    await shows(rows(page).first(), 'put counter via application ok')
    await hasRows(page, 100)
    await button(page, 'Show more').press('Enter')
    await hasRows(page, 121)
    await shows(rows(page).last(), /backup\.restore \S+ all keys bootstrap ok/)
    assert.equal(await button(page, 'Show more').count(), 0)

    await page.getByLabel('Key', { exact: true }).focus()
    await search('Key', MARKUP)
    // An earlier test has cleared a cache of the same name, which the search finds too.
    await shows(rows(page), `caches.clear ${MARKUP}`)
    await search('Operation', 'put')
    await shows(rows(page).last(), `put ${MARKUP} bootstrap ok ${revision}`)
    await hasRows(page, 2)
    // The fields and the table have the time of the browser, which is not UTC.
    const second = (await rows(page).last().locator('time').innerText())
      .replace(/ (\S+) UTC\+9$/, 'T$1')
      .replace(/:00$/, '')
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
    await shows(main, 'No entries match on n1.')

    await goTo(page, 'Audit')
    await press(rows(page).first().getByRole('link', { name: 'billing' }))
    await shows(rows(page), /^(?!.*bootstrap).*locks\.release.* billing FORBIDDEN/)
    await checkAppearance(page, 'audit')
    await checkTablet(page, 'audit')
    await search('Operation', 'put')
    await hasRows(page, 1)
    // The test fails at its end if this search is sent, with the secret in its URL.
    await search('Caller', narrow)
    assert.equal(await page.locator('input:invalid').count(), 1)
  })

  await suite.test(
    'a pseudonym finds the entries of its key, and a search goes on at another member',
    async (t) => {
      await db.put('users/ada', 1)
      await db.putMany(['users/bob', 'users/ada'].map((key) => ({ key, value: 2 })))
      await nodes[1]!.db.delete('users/ada')
      await db.touch('users/bob', 600)
      await goTo(page, 'Audit')
      await shows(rows(page).first(), 'touch pseudonym')
      const link = rows(page).nth(2).getByRole('link', { name: 'pseudonym' })
      const pseudonym = await link.innerText()
      const both = new RegExp(
        `^\\S+ \\S+ UTC\\+9 n1 putMany ${pseudonym} and 1 more .* n1 put ${pseudonym} via application ok \\d+ \\S+ \\S+ UTC\\+9 n1 backup.restore \\S+ all keys bootstrap ok \\d+$`,
      )
      await link.press('Enter')
      await shows(rows(page), both)
      const other = main.getByRole('link', { name: 'n2', exact: true })
      assert.equal(await other.getAttribute('href'), `${nodes[1]!.url}/console#/audit`)
      for (const [text, found] of [
        ['users/', 'Only restores match. A search finds only a whole key'],
        [pseudonym, `putMany ${pseudonym} and 1 more`],
        ['users/ada', 'putMany users/ada and 1 more'],
      ] as const) {
        await page.getByLabel('Key', { exact: true }).fill(text)
        await page.keyboard.press('Enter')
        await shows(main, found)
      }
      const [base, view] = (await other.getAttribute('href'))!.split('/console#/') as [string, string]
      const second = await open(t, { url: base, token: ADMIN, view })
      await shows(rows(second), /^\S+ \S+ UTC n2 delete users\/ada via application ok \d+$/)
    },
  )

  const isValid = (token: string): Promise<boolean> =>
    db
      .with({ token })
      .canI({ permission: 'read' })
      .then(
        () => true,
        (error: { code: string }) => (assert.equal(error.code, 'UNAUTHORIZED'), false),
      )
  const secretOn = (tab: Page): Promise<string> => tab.getByRole('dialog').locator('.secret').innerText()
  const done = async (tab: Page): Promise<void> => {
    await press(button(tab, 'Done'))
    await tab.locator('dialog').waitFor({ state: 'detached' })
  }
  /** The buttons of a row do nothing until the previous action has ended. */
  const ask = (tab: Page, name: string, action: string): Promise<void> =>
    button(rows(tab).filter({ has: tab.getByText(name, { exact: true }) }), action).click()

  await suite.test('a token is created with roles and grants, rotated and revoked', async () => {
    await db.roles.create({ name: 'flags', grants: [{ prefix: 'flags/', permissions: ['read', 'write'] }] })
    await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
    await goTo(page, 'Tokens')
    await shows(rows(page), /^billing \S+ read on locks\/billing .* bootstrap signed in \S+ admin /)
    const form = region(page, 'New token')
    await press(button(page, 'New token'))
    await form.waitFor()
    await page.keyboard.press('Escape')
    await form.waitFor({ state: 'detached' })
    await shows(page.locator(':focus'), /^New token$/)
    await page.keyboard.press('Enter')
    await form.getByLabel('Name').fill('typed')
    await page.keyboard.press('Escape')
    await shows(dialog, 'Close this form?')
    await page.keyboard.press('Escape')
    await page.locator('dialog').waitFor({ state: 'detached' })
    assert.equal(await form.getByLabel('Name').inputValue(), 'typed')
    await page.keyboard.press('Escape')
    await press(button(dialog, 'Discard'))
    await form.waitFor({ state: 'detached' })
    await press(button(page, 'New token'))
    await typeInto(form.getByLabel('Name'), MARKUP)
    await form.getByLabel('Expires').selectOption('in 1 day')
    await form.getByLabel('flags read, write on flags/').check()
    for (const prefix of ['removed/', MARKUP]) {
      await press(button(form, 'Add grant'))
      await form.locator('.grant > input:focus').fill(prefix)
    }
    await press(button(form, 'Remove').first())
    await shows(form.locator('.grant'), /^read write delete admin Remove$/)
    await form.getByLabel('Prefix', { exact: true }).fill('')
    await press(button(form, 'Create'))
    await shows(form.getByRole('alert'), 'Grant 1 has no prefix.')
    await form.getByLabel('Prefix', { exact: true }).fill(MARKUP)
    await form.getByLabel('read', { exact: true }).uncheck()
    await press(button(form, 'Create'))
    await shows(form.getByRole('alert'), 'Grant 1 has no permission.')
    await form.getByLabel('delete', { exact: true }).check()
    await button(form, 'Create').click()
    await shows(form.getByRole('alert'), 'name: expected a lower-case letter')
    await checkAppearance(page, 'token-form')
    await form.getByLabel('Name').fill('deploy')
    await press(button(form, 'Create'))
    const secret = await secretOn(page)
    await press(button(dialog, 'Copy'))
    await shows(dialog, 'Copied.')
    assert.equal(await page.evaluate('navigator.clipboard.readText()'), secret)
    await checkAppearance(page, 'token-secret')
    await done(page)
    await shows(rows(page).first(), `flags delete on ${MARKUP}`)
    const kept = await page.evaluate(
      'JSON.stringify([sessionStorage, localStorage, document.body.innerHTML])',
    )
    assert.ok(!String(kept).includes(secret))
    const { roles, grants, expiresIn } = (await db.tokens.list()).find(({ name }) => name === 'deploy')!
    assert.deepEqual([roles, grants], [['flags'], [{ prefix: MARKUP, permissions: ['delete'] }]])
    assert.ok(expiresIn! > 80_000 && expiresIn! <= 86_400, String(expiresIn))
    await checkAppearance(page, 'tokens')
    await checkTablet(page, 'tokens')

    await ask(page, 'deploy', 'Rotate…')
    await dialog.getByLabel('The old secret ends').selectOption('in 1 hour')
    await press(button(dialog, 'Rotate'))
    const second = await secretOn(page)
    // As on a page that is served without HTTPS.
    await page.evaluate(
      `globalThis.board = navigator.clipboard; void Object.defineProperty(navigator, 'clipboard', { value: undefined })`,
    )
    await button(dialog, 'Copy').click()
    await shows(dialog, 'Copied.')
    assert.equal(await page.evaluate('board.readText()'), second)
    await done(page)
    assert.deepEqual([await isValid(secret), await isValid(second)], [true, true])
    await ask(page, 'deploy', 'Revoke…')
    await press(button(dialog, 'Revoke'))
    await shows(main, 'Revoked deploy.')
    await hasRows(page, 2)
    assert.deepEqual([await isValid(secret), await isValid(second)], [false, false])

    await ask(page, 'bootstrap', 'Revoke…')
    await shows(dialog, 'You are signed in with this token')
    await press(button(dialog, 'Revoke'))
    await shows(page.getByRole('alert'), 'bootstrap is the last token with the permission admin')
  })

  await suite.test(
    'the token that is signed in is rotated without a sign-out, and revoked with one',
    async (t) => {
      const old = await cluster.token({ name: 'operator', roles: ['admin'] })
      const own = await open(t, { url, token: old, view: 'tokens' })
      await shows(rows(own), /^operator signed in (?!.*signed in)/)
      // The response is held back until the node has refused a poll with the old secret.
      await own.route('**/rotate', async (route) => {
        const refusal = own.waitForResponse((response) => response.status() === 401)
        const response = await route.fetch()
        await refusal
        await route.fulfill({ response })
      })
      await ask(own, 'operator', 'Rotate…')
      await own.getByLabel('The old secret ends').selectOption('at once')
      await press(button(own, 'Rotate'))
      const secret = await secretOn(own)
      await shows(own.getByRole('dialog'), 'This tab is now signed in with it.')
      await done(own)
      assert.equal(await isValid(old), false)
      await own.reload()
      await ask(own, 'operator', 'Revoke…')
      await press(button(own, 'Revoke'))
      await own.getByRole('heading', { name: 'Sign in' }).waitFor()
      assert.deepEqual([await isValid(secret), await own.evaluate('sessionStorage.length')], [false, 0])
      await signIn(own, ADMIN)
      await hasRows(own, 2)
    },
  )

  await suite.test('many tokens are shown in pages, and one is found by its secret', async () => {
    const secrets: string[] = []
    for (let at = 0; at < 49; at++)
      secrets.push(await cluster.token({ name: `job-${at}`, roles: ['viewer'] }))
    await page.reload()
    await shows(main, '51 tokens')
    await hasRows(page, 50)
    await button(page, 'Next').press('Enter')
    await shows(rows(page), /^bootstrap /)
    await page.getByRole('searchbox').fill('JOB-4')
    await shows(main, '10 of 51 tokens')
    await page.getByRole('searchbox').fill(secrets[7]!)
    await hasRows(page, 1)
    await shows(rows(page), /^job-7 /)
  })

  await suite.test('without its plugin, a view shows the line of config', async (t) => {
    const bare = await memoryNode(t, { plugins: { console: true, http: { port: 0 } } })
    const own = await open(t, { url: bare.plugin('http').url!, view: 'locks' })
    for (const [view, plugin] of [
      ['Locks', 'coordination'],
      ['Rate limits', 'coordination'],
      ['Caches', 'cache'],
      ['Tokens', 'auth'],
      ['Backups', 'backup'],
      ['Audit', "'audit-log'"],
    ] as const) {
      await goTo(own, view)
      await shows(own.getByRole('main'), `plugins: { ${plugin}: true }`)
    }
    assert.equal(
      await own.getByRole('complementary', { includeHidden: true }).textContent(),
      '',
      'a single node is no alarm',
    )
    await checkAppearance(own, 'plugin-off')
  })
})
