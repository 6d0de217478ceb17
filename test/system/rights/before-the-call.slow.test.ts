// Every operation, on every surface, with a token that lacks a permission when the call begins.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Access, operationRoute, type Permission, toJson } from '../../../engine/plugin.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { CALLER, configWith, fill, type Fixture, LOSSES, openSurfaces, stateOf } from './fixture.ts'
import { assertAllFail, calls, type ExampleCall, outcomeOf, resultOf } from './operations.ts'

const PERMISSIONS: readonly Permission[] = ['read', 'write', 'delete', 'admin']

/** Calls the route that is derived from the operation. */
async function outcomeOverHttp(
  url: string,
  token: string,
  call: ExampleCall,
  fixture: Fixture,
): Promise<string> {
  const route = operationRoute(call.of!.plugin, call.name, call.of!.operation)
  const input: Record<string, unknown> = { ...(call.args(fixture)[0] as object | undefined) }
  const path = route.path.replaceAll(/:(\w+)/g, (_, field: string) => {
    const { [field]: value } = input
    delete input[field]
    return encodeURIComponent(value as string)
  })
  const query =
    route.body === undefined ? new URLSearchParams(input as Record<string, string>).toString() : ''
  const response = await fetch(`${url}/api/v1${path}?${query}`, {
    method: route.method,
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    ...(route.body !== undefined && { body: JSON.stringify(toJson(input)) }),
  })
  const text = await response.text()
  return response.ok ? 'done' : (JSON.parse(text) as { error: { code: string } }).error.code
}

test('before the call', async (t) => {
  const dir = await temporary(t)
  const { db, url, stores, close } = await openSurfaces(dir, configWith(undefined, { http: { port: 0 } }))
  atEnd(t, close)
  const fixture = { ...(await fill(db)), address: new URL(url).host }
  const before = await stateOf(db)

  const tokenWith = async (access: readonly Access[]): Promise<string> => {
    const grants = access.map(({ permission, prefix }) => ({
      prefix: prefix || '*',
      permissions: [permission],
    }))
    return (await db.tokens.create({ name: CALLER, grants })).token
  }
  const assertRefused = async (token: string, some: readonly ExampleCall[], code: string): Promise<void> => {
    for (const store of Object.values(stores))
      await assertAllFail(some, code, (call) => outcomeOf(resultOf(call, store.with({ token }), fixture)))
    const withRoutes = some.filter(({ of }) => of !== undefined && of.operation.route !== false)
    if (withRoutes.length > 0)
      await assertAllFail(withRoutes, code, (call) => outcomeOverHttp(url, token, call, fixture))
    assert.deepEqual(await stateOf(db), before)
  }

  for (const loss of LOSSES) {
    await t.test(`a token that is ${loss.name} is refused`, async () => {
      const { token, lose } = await loss.issue(db, 0.01)
      await lose()
      await until(
        'the token is refused',
        async () => (await outcomeOf(db.get('app/k', { token }))) !== 'done',
      )
      const some = calls.filter(({ needs }) => loss.code === 'UNAUTHORIZED' || needs.length > 0)
      await assertRefused(token, some, loss.code)
    })
  }

  for (const lacking of PERMISSIONS) {
    await t.test(`a token with all permissions except ${lacking} is refused`, async () => {
      const others = PERMISSIONS.filter((permission) => permission !== lacking)
      const token = await tokenWith(others.map((permission) => ({ permission, prefix: '' })))
      const some = calls.filter(({ needs }) => needs.some(({ permission }) => permission === lacking))
      await assertRefused(token, some, 'FORBIDDEN')
    })
  }

  await t.test('a token with all permissions on another prefix is refused', async () => {
    const token = await tokenWith(PERMISSIONS.map((permission) => ({ permission, prefix: 'other/' })))
    const namesKeys = (call: ExampleCall): boolean =>
      typeof call.args(fixture)[0] === 'function' || JSON.stringify(call.args(fixture)).includes('app/')
    const some = calls.filter((call) =>
      call.needs.some(({ permission }) => permission === 'admin' || namesKeys(call)),
    )
    await assertRefused(token, some, 'FORBIDDEN')
  })

  // Last, because these calls change the state. They show that the refusals above were about the permissions.
  await t.test('a token with only the needed permissions is admitted', async () => {
    const refused: Record<string, string> = {}
    for (const call of calls) {
      const outcome = await outcomeOf(
        resultOf(call, db.with({ token: await tokenWith(call.needs) }), fixture),
      )
      if (outcome === 'UNAUTHORIZED' || outcome === 'FORBIDDEN') refused[call.title] = outcome
    }
    assert.deepEqual(refused, {})
  })
})
