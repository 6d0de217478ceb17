/** The console's frame and its Cluster view, in Chromium. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import express from 'express'
import type { Locator, Page } from 'playwright-core'
import { MemberQueries } from '../../../../engine/node/member-checks/member-queries.ts'
import { open as openStore } from '../../../../runtime/index.ts'
import { localCluster, makeLeader } from '../../../support/local-cluster.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { freePorts } from '../../../support/ports.ts'
import { startPostgres, startProxy } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { ADMIN, spawnedCluster } from './nodes.ts'
import { checkAppearance, consoleBrowser, MANY_SUBTESTS, press, shows, signIn, typeInto } from './page.ts'
import { belowPath } from '../nginx.ts'
import { LONG_TIMEOUT, STEADY_LEADER } from '../../../support/deadlines.ts'

const facts = (page: Page): Locator => page.locator('.facts')
const health = (page: Page): Locator => page.locator('aside[aria-label=Health]')
const goTo = (page: Page, name: string): Promise<void> =>
  page.getByRole('navigation').getByRole('link', { name }).click()
const members = (page: Page): Locator => page.getByRole('table', { name: 'Members' })
const row = (page: Page, name: string): Locator =>
  members(page)
    .getByRole('row')
    .filter({ has: page.getByText(name, { exact: true }) })

test('the frame and the Cluster view', MANY_SUBTESTS, async (suite) => {
  const [{ db, url, nodes, token }, open] = await Promise.all([spawnedCluster(suite), consoleBrowser(suite)])

  await suite.test('signs in and out by keyboard, and keeps the token only in the tab', async (t) => {
    const page = await open(t, { url })
    await typeInto(page.getByLabel('Token'), `sk_concord_${'x'.repeat(43)}`)
    await page.keyboard.press('Enter')
    await shows(page.getByRole('alert'), 'The token was refused.')
    await checkAppearance(page, 'sign-in')
    await signIn(page, ` ${ADMIN} `)
    await page.reload()
    await shows(facts(page), 'Responding 3 of 3')
    assert.deepEqual(await page.context().storageState(), { cookies: [], origins: [] })
    await press(page.getByRole('button', { name: 'Sign out' }))
    await page.getByLabel('Token').waitFor()
    assert.equal(await page.evaluate('sessionStorage.length'), 0)
  })

  await suite.test('counts only readable keys, and asks again when the token has ended', async (t) => {
    await db.putMany([
      { key: 'app/a', value: 1 },
      { key: 'other', value: 2 },
    ])
    const narrow = await token({ name: 'narrow', grants: [{ prefix: 'app/', permissions: ['read'] }] })
    const page = await open(t, { url, token: narrow })
    await shows(facts(page), 'Keys 1 ')
    await db.tokens.revoke({ id: narrow })
    await shows(page.getByRole('alert'), 'The token was refused.')
    assert.equal(await facts(page).count(), 0)
    await signIn(page, await token({ name: 'none', roles: ['none'] }))
    await shows(page.getByRole('alert'), /^Forbidden\./)
  })

  await suite.test(
    'behind nginx: shows the members, and the calls that another one has received',
    async (t) => {
      const page = await open(t, { url: await belowPath(t, nodes[2]!.url), token: ADMIN })
      await shows(facts(page), /Leader n\d Responding 3 of 3/)
      await shows(
        row(page, 'n2'),
        /(leader|follower) \S+ 0 \S+ \w+ of \S+ \w+.* of data, \S+ \w+ of \S+ \w+ free auth, console, event-stream, http$/,
      )
      assert.equal(
        await page.getByRole('link', { name: 'n2' }).getAttribute('href'),
        `${nodes[1]!.url}/console`,
      )
      await Promise.all(Array.from({ length: 500 }, (_, at) => db.put(`key/${at}`, at)))
      await page.getByRole('img', { name: /^Calls per second.* Writes [1-9]\d/ }).waitFor()
      await page.getByRole('img', { name: /^Latency.* 99th percentile (?!0 ms)/ }).waitFor()
      await checkAppearance(page, 'cluster')
    },
  )

  await suite.test('shows a killed leader, also on the page that it has served', async (t) => {
    const { name } = await until('a member leads', async () =>
      (await db.cluster.members()).find(({ leader }) => leader),
    )
    const leader = nodes.find((node) => node.name === name)!
    const follower = nodes.find((node) => node !== leader)!
    const pages = await Promise.all(
      [follower, leader].map((node) => open(t, { url: node.url, token: ADMIN })),
    )
    const [other, own] = pages as [Page, Page]
    for (const page of pages) await shows(facts(page), 'Responding 3 of 3')
    const killedAtMs = performance.now()
    await leader.kill()
    await Promise.all(pages.map((page) => shows(row(page, name), 'unreachable')))
    t.diagnostic(`both pages show the killed leader after ${Math.round(performance.now() - killedAtMs)} ms`)
    assert.doesNotMatch(await facts(other).innerText(), new RegExp(name))
    await shows(own.getByRole('alert'), `Disconnected. ${name} does not respond`)
    const link = own.getByRole('alert').getByRole('link', { name: follower.name })
    assert.equal(await link.getAttribute('href'), `${follower.url}/console#/cluster`)
    await shows(facts(own), 'Leader unknown')
    await shows(facts(other), /Leader n\d Responding 2 of 3/)
    await checkAppearance(own, 'disconnected')
    await leader.start()
    await shows(own.getByRole('alert'), /^$/)
    for (const page of pages) await shows(facts(page), /Leader n\d Responding 3 of 3/)
  })

  await suite.test(
    'every view warns of a lost voter and of a lost quorum, also with a narrow token',
    async (t) => {
      const reader = await token({ name: 'reader', grants: [{ prefix: 'app/', permissions: ['read'] }] })
      const page = await open(t, { url, token: reader })
      await shows(facts(page), 'Responding 3 of 3 Tolerates 1 failure')
      await shows(health(page), /^$/)
      const statuses = new Set<number>()
      page.on(
        'response',
        (response) => void (/\/(status|cluster)$/.test(response.url()) && statuses.add(response.status())),
      )
      await goTo(page, 'Tokens')
      await nodes[2]!.kill()
      const warning = 'The cluster tolerates no further failure. Of 3 voters, n3 does not respond.'
      for (const view of ['Tokens', 'Keys', 'Locks', 'Backups', 'Audit', 'Cluster']) {
        await goTo(page, view)
        await shows(page.getByRole('heading', { level: 1 }), view)
        await shows(health(page), warning)
      }
      await shows(facts(page), 'Responding 2 of 3 Tolerates no failure')
      await checkAppearance(page, 'no-spare')

      await nodes[1]!.kill()
      await shows(health(page), 'No quorum. Of 3 voters, n2 and n3 do not respond.')
      await shows(facts(page), 'Leader none Responding 1 of 3 Quorum lost')
      await shows(row(page, 'n1'), 'seeks a leader')
      await checkAppearance(page, 'no-quorum')
      await goTo(page, 'Tokens')
      await shows(health(page), 'No quorum.')
      await Promise.all(nodes.slice(1).map((node) => node.start()))
      await shows(health(page), /^$/)
      assert.ok(!statuses.has(403))
    },
  )

  await suite.test('a request that fails without a quorum says so in plain words', async (t) => {
    const cluster = await localCluster(t, ['n1', 'n2', 'n3'])
    const [first, ...others] = await cluster.startAll({
      timeoutMs: 500,
      plugins: { console: true, http: { port: 0 } },
    })
    await first!.ready(LONG_TIMEOUT)
    await Promise.all(others.map((store) => store.close()))
    const page = await open(t, { url: first!.plugin('http').url!, view: 'keys?key=a' })
    await shows(health(page), 'No quorum.')
    await shows(
      page.getByRole('alert'),
      'The cluster has no leader. A majority of its voters must be running',
    )
    assert.doesNotMatch(await page.locator('body').innerText(), /\bterm\b|candidate|follower|n\d\//i)
  })

  await suite.test("shows each member's own plugins, as text", async (t) => {
    const cluster = await localCluster(t, ['n1', 'n2', 'n3'], STEADY_LEADER)
    const [first, , third] = await Promise.all([
      cluster.start('n1', { plugins: { console: true, http: { port: 0 } } }),
      cluster.start('n2', { plugins: { prometheus: { port: 0 } } }),
      cluster.start('n3'),
    ])
    await first.ready(LONG_TIMEOUT)
    const page = await open(t, { url: first.plugin('http').url! })
    const pluginsOf = (name: string): Locator => row(page, name).locator('[data-title=Plugins]')
    await shows(pluginsOf('n1'), /^console, event-stream, http$/)
    await shows(pluginsOf('n2'), /^prometheus$/)
    await shows(pluginsOf('n3'), /^none$/)
    await third.close()
    await shows(pluginsOf('n3'), /^–$/)
    await checkAppearance(page, 'plugins')

    const plugins = ['<b>bold</b>']
    const state = Object.getOwnPropertyDescriptor(MemberQueries.prototype, 'state')!
    t.mock.getter(MemberQueries.prototype, 'state', function (this: MemberQueries) {
      return { ...(state.get!.call(this) as MemberQueries['state']), plugins }
    })
    await shows(pluginsOf('n2'), '<b>bold</b>')
  })

  await suite.test('shows the zones, and the step by which the autopilot has replaced a voter', async (t) => {
    const cluster = await localCluster(t, ['n1', 'n2', 'n3'], STEADY_LEADER)
    const [spare] = await freePorts(1)
    const plugins = { autopilot: { ephemeral: true }, console: true, http: { port: 0 } }
    const start = (id: string, zone: string, more = {}) =>
      cluster.start(id, { node: { id, zone }, plugins, cluster: more })
    const stores = await Promise.all(['a', 'b', 'c'].map((zone, at) => start(`n${at + 1}`, zone)))
    await Promise.all(stores.map((store) => store.ready(LONG_TIMEOUT)))
    const address = `127.0.0.1:${spare}`
    const added = await start('n4', 'c', { listen: address, advertise: address })
    await added.ready(LONG_TIMEOUT)
    await makeLeader(added, 'n1')
    const page = await open(t, { url: added.plugin('http').url! })
    await shows(row(page, 'n4'), `${address} in c learner`)
    await stores[2]!.close()
    await shows(page.getByRole('table', { name: 'Steps' }), /replace n4, n3 .+ n\d ok/)
    await shows(facts(page), 'Tolerates 1 failure')
    await checkAppearance(page, 'autopilot')
  })

  await suite.test(
    "on PostgreSQL, in an application's server: lists the processes, and warns while the database is away",
    async (t) => {
      const postgres = await startPostgres()
      atEnd(t, () => postgres.close())
      const proxy = await startProxy(postgres)
      atEnd(t, () => proxy.close())
      const start = async (id: string) => {
        const plugins = { console: true, http: { listen: false }, backup: { dir: await temporary(t) } }
        const store = await openStore({ node: { id }, storage: { postgres: { url: proxy.url } }, plugins })
        atEnd(t, () => store.close())
        return store
      }
      const [web] = await Promise.all([start('web'), start('worker')])
      const server = express().use('/admin', web.plugin('http').handler).listen(0, '127.0.0.1')
      atEnd(t, async () => server.close().closeAllConnections())
      await once(server, 'listening')
      const page = await open(t, { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/admin` })
      await shows(facts(page), 'Storage PostgreSQL Responding 2 of 2')
      await shows(row(page, 'worker'), / process .* backup, console, event-stream, http$/)
      assert.equal(await page.getByRole('button', { name: 'Sign out' }).count(), 0)
      await shows(health(page), /^$/)
      await goTo(page, 'Backups')
      await shows(page.getByRole('main'), 'Other members: worker (no advertised address).')

      proxy.refuse()
      await shows(health(page), 'The database is away. web has no contact with PostgreSQL.')
      await goTo(page, 'Cluster')
      await shows(facts(page), 'Storage PostgreSQL Responding unknown')
      await shows(row(page, 'web'), 'unknown')
      await checkAppearance(page, 'database-away')
      proxy.restore()
      await shows(health(page), /^$/)
      await shows(facts(page), 'Responding 2 of 2')
    },
  )
})
