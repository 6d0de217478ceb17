import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { adviceFor } from '../../../runtime/postgres/connection/advice.ts'
import { Certificates } from '../../../runtime/postgres/connection/certificates.ts'
import { targetOf } from '../../../runtime/postgres/connection/options.ts'

const url = 'postgres://app:secret@db.example.org/app'

test('sslmode, PGSSLMODE and the option tls decide on encryption', () => {
  const verifies = (query: string, environment = {}, tls?: boolean) =>
    targetOf({ url: url + query, tls }, environment).tls?.verify ?? 'plain'
  assert.equal(verifies(''), 'plain')
  const implying = ['sslrootcert=system', 'requiressl=1', 'sslnegotiation=direct', 'channel_binding=require']
  for (const query of ['ssl=true', 'sslmode=prefer', 'sslmode=require', ...implying])
    assert.equal(verifies(`?${query}`), 'name', query)
  assert.equal(verifies('?sslmode=no-verify'), 'nothing')
  assert.equal(verifies('?sslmode=verify-ca&sslrootcert=system'), 'name')
  assert.equal(verifies('?uselibpqcompat=true&sslmode=require'), 'nothing')
  assert.equal(verifies('?uselibpqcompat=true&sslmode=require&sslrootcert=a.pem'), 'authority')
  assert.equal(verifies('?uselibpqcompat=true&sslmode=require', {}, true), 'name')
  assert.equal(verifies('', { PGSSLMODE: 'require' }), 'name')
  assert.equal(verifies('?sslmode=disable', { PGSSLMODE: 'require' }), 'plain')
  assert.equal(verifies('?sslmode=no-verify', {}, true), 'name')
  assert.throws(() => verifies('?sslmode=on'), /found sslmode "on", expected one of disable/)
  assert.throws(() => verifies('?channel_binding=require', {}, false), /needs TLS, and storage.postgres.tls/)
  assert.throws(() => verifies('?sslmode=disable', { PGSSLNEGOTIATION: 'direct' }), /direct, which needs TLS/)
})

test('other parameters reach the driver unchanged, except for its own timeout', () => {
  const target = targetOf({ url: `${url}?user=a@b&sslmode=require&query_timeout=1&options=-c%20x%3D1` }, {})
  assert.equal(target.connectionString, `${url}?user=a@b&options=-c%20x%3D1`)
})

test('a parameter that cannot be honoured is refused by name', () => {
  const refused = `host=a,b hostaddr=::1,::2 port=1,2 channel_binding=yes gssencmode=require min_protocol_version=3.2
    oauth_issuer=x oauth_client_id=x oauth_client_secret=secret oauth_scope=x replication=database requirepeer=postgres
    scram_client_key=secret scram_server_key=secret service=x ssl_min_protocol_version=SSLv3 sslcertmode=require
    sslcrldir=x sslkeylogfile=x sslnegotiation=x sslsni=0 target_session_attrs=standby target_session_attrs=read-only
    require_auth=gss require_auth=md5,!password require_auth=scram`
  for (const pair of refused.split(/\s+/)) {
    const message = new RegExp(`^storage.postgres.url: found .*\\b${pair.split('=')[0]}\\b(?!.*secret)`)
    assert.throws(() => targetOf({ url: `${url}?${pair}` }, {}), { code: 'CONFIG_INVALID', message }, pair)
  }
})

test('a password that ends the host early is refused without being shown', () => {
  for (const password of ['12/secret', '12#secret', '12?secret', 'a@b/secret']) {
    assert.throws(
      () => targetOf({ url: `postgres://app:${password}@db/app` }, {}),
      (error) => {
        assert.match(inspect(error), /storage\.postgres\.url: found a malformed URL/)
        assert.doesNotMatch(inspect(error), /secret/)
        return true
      },
    )
  }
})

test('an unreadable file is named, but not a key that was given in its place', async () => {
  const load = (tls: object) => Certificates.load(targetOf({ url, tls }).tls!)
  await assert.rejects(load({ ca: 'absent.pem' }), /tls\.ca: ENOENT.*absent\.pem/)
  await assert.rejects(load({ key: '-----BEGIN PRIVATE KEY-----\nsecret' }), {
    message: 'storage.postgres.tls.key: found PEM text, expected the path of a file',
  })
})

test('an unreadable file of the URL is reported with its parameter, unless an option overrides that', async () => {
  const load = (query: string, tls?: object) =>
    Certificates.load(targetOf({ url: `${url}?sslmode=require&${query}`, tls }, {}).tls!)
  for (const parameter of ['sslrootcert', 'sslcert', 'sslkey', 'sslcrl']) {
    const message = new RegExp(`^storage.postgres.url: ${parameter}: ENOENT.*absent.pem`)
    await assert.rejects(load(`${parameter}=absent.pem`), { code: 'CONFIG_INVALID', message })
  }
  await assert.rejects(load('sslrootcert=absent.pem', { ca: 'other.pem' }), /tls\.ca: ENOENT.*other\.pem/)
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
