import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { adviceFor } from '../../../runtime/postgres/connection/advice.ts'
import { targetOf } from '../../../runtime/postgres/connection/options.ts'

const url = 'postgres://app:secret@db.example.org/app'

test('sslmode, PGSSLMODE and the option tls decide on encryption', async () => {
  const verifies = async (query: string, environment = {}, tls?: boolean) => {
    const { ssl } = await targetOf({ url: url + query, tls }, environment)
    return ssl === false ? 'plain' : ssl.rejectUnauthorized
  }
  assert.equal(await verifies(''), 'plain')
  for (const query of ['?ssl=true', '?sslmode=prefer', '?sslmode=require', '?sslrootcert=system'])
    assert.equal(await verifies(query), true, query)
  assert.equal(await verifies('?sslmode=no-verify'), false)
  assert.equal(await verifies('', { PGSSLMODE: 'require' }), true)
  assert.equal(await verifies('?sslmode=disable', { PGSSLMODE: 'require' }), 'plain')
  assert.equal(await verifies('?sslmode=no-verify', {}, true), true)
  await assert.rejects(verifies('?sslmode=on'), /found sslmode "on", expected one of disable/)
})

test('other parameters reach the driver unchanged, except for its own timeout', async () => {
  const target = await targetOf(
    { url: `${url}?user=a@b&sslmode=require&query_timeout=1&options=-c%20x%3D1` },
    {},
  )
  assert.equal(target.connectionString, `${url}?user=a@b&options=-c%20x%3D1`)
})

test('a password that ends the host early is refused without being shown', async () => {
  for (const password of ['12/secret', '12#secret', '12?secret', 'a@b/secret']) {
    await assert.rejects(targetOf({ url: `postgres://app:${password}@db/app` }, {}), (error) => {
      assert.match(inspect(error), /storage\.postgres\.url: found a malformed URL/)
      assert.doesNotMatch(inspect(error), /secret/)
      return true
    })
  }
})

test('an unreadable file is named, but not a key that was given in its place', async () => {
  await assert.rejects(targetOf({ url, tls: { ca: 'absent.pem' } }), /tls\.ca: ENOENT.*absent\.pem/)
  await assert.rejects(targetOf({ url, tls: { key: '-----BEGIN PRIVATE KEY-----\nsecret' } }), {
    message: 'storage.postgres.tls.key: found PEM text, expected the path of a file',
  })
})

test('a failure to connect names the option that corrects it', () => {
  const noEntry = 'no pg_hba.conf entry for host "10.0.0.7", user "app", database "app"'
  const cases: readonly [object, RegExp][] = [
    [{ code: 'SELF_SIGNED_CERT_IN_CHAIN' }, /storage\.postgres\.tls\.ca/],
    [{ code: 'ERR_TLS_CERT_ALTNAME_INVALID' }, /storage\.postgres\.tls\.servername/],
    [new Error('The server does not support SSL connections'), /tls to false/],
    [{ code: '28000', message: `${noEntry}, no encryption` }, /requires TLS/],
    [{ code: '28000', message: `${noEntry}, SSL encryption` }, /^$/],
    [{ code: '53300' }, /pooler/],
    [{ code: 'ECONNREFUSED' }, /^$/],
  ]
  for (const [error, expected] of cases) assert.match(adviceFor(error), expected)
})
