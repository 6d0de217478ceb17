import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { targetOf } from '../../../runtime/postgres/connection-options.ts'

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

test('other parameters reach the driver unchanged', async () => {
  const target = await targetOf({ url: `${url}?user=a@b&sslmode=require&options=-c%20x%3D1` }, {})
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
