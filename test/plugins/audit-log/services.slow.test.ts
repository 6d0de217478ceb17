// The services of auth and backup need no token, but the audit log treats their changes like calls of the operations.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { definePlugin, operation as defineOperation } from '../../../engine/plugin.ts'
import type { AuthService } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { audited, entriesOf, inWords, reopened } from './log.ts'

/** Every change that the service can make to the token `id`. Each can succeed after the ones before it. */
const changesOf = (auth: AuthService, id: string): (() => Promise<unknown>)[] => [
  () => auth.createRole('cook', []),
  () => auth.updateRole('cook', []),
  () => auth.grantRole(id, 'cook'),
  () => auth.revokeRole(id, 'cook'),
  () => auth.deleteRole('cook'),
  () => auth.setGrants(id, []),
  () => auth.rotateToken(id),
  () => auth.revokeToken(id),
]

test('each change of the service of auth has one entry and one event', async (t) => {
  const events: string[] = []
  const listener = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ telemetry }) =>
      void telemetry.on('auth.changed', ({ operation, target, by = '-' }) => {
        events.push(`${operation} ${target} ${by}`)
      }),
  })
  const { db } = await audited(t, {}, { plugins: { auth: true, listener: true } as object, use: [listener] })
  const auth = db.plugin('auth')
  const root = await auth.bootstrap()
  const { id, token } = await auth.createToken({ name: 'app' }, 'zoe')
  await auth.setGrants(token, [])
  for (const change of changesOf(auth, id)) await change()
  const linesWith = (created: string): string[] => [
    `tokens.bootstrap ${root.id} -`,
    `tokens.create ${created} zoe`,
    `tokens.grant ${id} -`,
    'roles.create cook -',
    'roles.update cook -',
    `roles.grant cook ${id} -`,
    `roles.revoke cook ${id} -`,
    'roles.delete cook -',
    `tokens.grant ${id} -`,
    `tokens.rotate ${id} -`,
    `tokens.revoke ${id} -`,
  ]
  const entries = await entriesOf(db.with({ token: root.token }))
  assert.deepEqual(inWords(entries, 'operation', 'target', 'user'), linesWith(`app ${id}`))
  assert.deepEqual(new Set(inWords(entries, 'via')), new Set(['application']))
  await auth.revokeToken(id)
  await auth.deleteRole('cook')
  assert.deepEqual(events, linesWith(id))
})

test('failClosed refuses the changes of the services, but no dry run', async (t) => {
  const dir = await temporary(t)
  const log = join(dir, 'log')
  await writeFile(log, '')
  const plugins = { auth: true, backup: true }
  const { db } = await reopened(t, dir, { dir: log, failClosed: true }, { plugins })
  const [auth, backup, by] = [db.plugin('auth'), db.plugin('backup'), { signal: t.signal }]
  const { id, token } = await auth.bootstrap()
  const admin = db.with({ token })
  const { name } = await backup.create(by)
  const refused = [
    ...changesOf(auth, id),
    () => auth.createToken({ name: 'app' }),
    () => backup.restore({ name }, admin, by),
  ]
  for (const change of refused) await assert.rejects(change, { code: 'NOT_READY' }, String(change))
  assert.equal((await auth.listTokens()).length, 1)
  assert.equal((await backup.restore({ name, dryRun: true }, admin, by)).dryRun, true)
})

test('the answers of services, commands and routes wait for holdAnswers, which sync: answers uses', async (t) => {
  let ended = ''
  const held: string[] = []
  const holder = definePlugin({
    name: 'holder',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.telemetry.on('call.finished', ({ operation }) => void (ended = operation))
      ctx.holdAnswers(async () => void held.push(await turn(ended)))
    },
  })
  const dir = await temporary(t)
  const db = await fileNode(t, dir, {
    plugins: { auth: true, backup: true, http: { port: 0 }, holder: true } as object,
    use: [holder],
  })
  const [auth, backup, by] = [db.plugin('auth'), db.plugin('backup'), { signal: t.signal }]
  const isHeld = (operation: string): void => assert.ok(held.splice(0).includes(operation), operation)
  const { token } = await auth.createToken({ name: 'root', roles: ['admin'] })
  isHeld('tokens.create')
  await assert.rejects(auth.grantRole(token, 'missing'))
  isHeld('roles.grant')
  const { name } = await backup.create(by)
  isHeld('backup.create')
  await backup.restore({ name }, db, by)
  isHeld('backup.restore')
  await commands(t, dir)(['backup', 'restore', name, '--yes'], { env: { CONCORD_TOKEN: token } })
  isHeld('backup.restore')
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' }
  const url = `${db.plugin('http').url!}/api/v1/backups/copy.backup`
  await (await fetch(url, { method: 'PUT', headers, body: 'not a backup' })).text()
  isHeld('backup.upload')
})

test('a caller or a target that is not a string is logged as text, and the log stays writable', async (t) => {
  const identify = definePlugin({
    name: 'identify',
    version: '1.0.0',
    apiVersion: 1,
    operations: {
      cancel: defineOperation({
        summary: 'cancel an order',
        access: [],
        effect: 'write',
        touches: () => [],
        target: () => 5 as never,
        run: () => undefined,
      }),
    },
    setup: ({ hooks }) =>
      hooks.authorize.tap((request) => {
        if (request.operation.startsWith('audit.')) request.actor = 7n as never
      }),
  })
  const plugins = { auth: { embedded: 'trusted' }, identify: true } as object
  const { db } = await audited(t, { failClosed: true, plainKeys: true }, { plugins, use: [identify] })
  const auth = db.plugin('auth')
  await auth.createToken({ name: 'app' }, 42n as never)
  await assert.rejects(auth.createToken({ name: 'app' }, { id: 1, save() {} } as never))
  await db.audit.log({ operation: 'login' })
  await (db as unknown as { cancel(): Promise<void> }).cancel()
  const entries = await entriesOf(db)
  assert.equal(entries.at(-1)?.target, '5')
  assert.deepEqual(inWords(entries, 'operation', 'user'), [
    'tokens.create 42',
    'tokens.create { id: 1, save: [Function: save] }',
    'login 7',
    'cancel -',
  ])
  await db.audit.prune({ maxBytes: 0 })
  const [removal] = await db.audit.query({ operation: 'audit.removed' }).toArray()
  assert.equal(removal?.user, '7')
  await db.put('a', 1)
})
