// Passwords and certificates that change while a process runs, and the parameters of a connection URL.

import assert from 'node:assert/strict'
import { createPrivateKey } from 'node:crypto'
import { chownSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, type TestContext, test } from 'node:test'
import { inspect } from 'node:util'
import { pino } from 'pino'
import { digestsOf } from '../../../../runtime/config/digests.ts'
import type { PostgresConfigOptions } from '../../../../runtime/config/config.ts'
import { explain, printable, resolveConfig } from '../../../../runtime/config/index.ts'
import { type Config, type Store, open } from '../../../../runtime/index.ts'
import { Database } from '../../../../runtime/postgres/connection/database.ts'
import type { DatabaseOptions } from '../../../../runtime/postgres/connection/options.ts'
import { systemPorts } from '../../../../runtime/system/system-ports.ts'
import { createAuthority } from '../../../support/certificates.ts'
import { ManualClock } from '../../../support/clock.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres({ tls: true })
const dir = mkdtempSync(join(tmpdir(), 'concord-credentials-'))
after(() => server.close().then(() => rmSync(dir, { recursive: true })))

const [{ data, major }] = (await server.query(
  `select current_setting('data_directory') as data, current_setting('server_version_num')::int / 10000 as major`,
)) as [{ data: string; major: number }]
const clients = createAuthority('clients')
const hba = join(data, 'pg_hba.conf')
const methods = { certified: 'cert', trusted: 'trust', cleartext: 'password' }
const lines = Object.entries(methods).map(([role, method]) => `hostssl all ${role} 127.0.0.1/32 ${method}\n`)
writeFileSync(hba, lines.join('') + readFileSync(hba, 'utf8'))
writeFileSync(join(data, 'clients.pem'), clients.cert)
for (const role of [...Object.keys(methods), 'rotated'])
  await server.query(`create role ${role} login password '${server.password}' in role app`)
await server.configure({ ssl_ca_file: 'clients.pem' })

const urlOf = (login: string, query = ''): string =>
  `postgres://${login}@localhost:${server.port}/app${query}`
const ca = server.caFile!

function write(name: string, text: string): string {
  writeFileSync(join(dir, name), text)
  return join(dir, name)
}

async function openWith(
  t: TestContext,
  postgres: PostgresConfigOptions,
  config: Config = {},
): Promise<Store> {
  // The role that creates a schema owns it.
  const schema = new URL(postgres.url!).username
  const db = await open({
    storage: { postgres: { ...postgres, schema } },
    log: { level: 'silent' },
    ...config,
  })
  t.after(() => db.close())
  return db
}

/** Resolves when the sessions of the role have ended. */
async function disconnect(role: string): Promise<void> {
  const ended = await server.query<{ pid: number }>(
    'select pid, pg_terminate_backend(pid) from pg_stat_activity where usename = $1',
    [role],
  )
  const left = 'select from pg_stat_activity where pid = any($1)'
  await until(
    'the sessions end',
    async () => (await server.query(left, [ended.map(({ pid }) => pid)])).length === 0,
  )
}

async function rotate(password: string): Promise<void> {
  await server.query(`alter role rotated password '${password}'`)
  await disconnect('rotated')
}

/** Waits until reads fail for this reason, and resolves with the error. */
const failsWith = (db: Store, reason: RegExp): Promise<unknown> =>
  until(`a read fails with ${reason}`, () =>
    db.get('a', { timeoutMs: 50 }).then(
      () => undefined,
      (error: Error) => reason.test(error.message) && error,
    ),
  )

async function works(db: Store): Promise<void> {
  const { revision } = await db.put('a', 1, { timeoutMs: 60_000 })
  assert.ok(revision > 0)
}

describe('password', () => {
  for (const thread of [false, true]) {
    test(`a function is called for each connection${thread ? ', also from the thread' : ''}`, async (t) => {
      await rotate('first-secret')
      let current = (): unknown => 'first-secret'
      const password = async () => current() as string
      const db = await openWith(t, { url: urlOf('rotated:outdated'), password }, { thread })
      await rotate('second-secret')
      const error = await failsWith(db, /password from the function storage.postgres.password was refused/)
      assert.doesNotMatch(inspect(error, { depth: 9 }), /-secret/)
      current = () => assert.fail('the vault is sealed')
      await failsWith(db, /has given no password: the vault is sealed/)
      current = () => undefined
      await failsWith(db, /expected a string, found undefined/)
      current = () => 'second-secret'
      await works(db)
    })
  }

  test('a file is read for each connection, and the log tells of a refusal', async (t) => {
    await rotate('first secret ')
    const passwordFile = write('password', 'first secret \r\n')
    let log = ''
    const logger = pino({ level: 'info' }, { write: (line: string) => void (log += line) })
    const db = await openWith(t, { url: urlOf('rotated'), passwordFile }, { log: { logger } })
    await rotate('second secret')
    await until('the log tells why', () => log.includes('from storage.postgres.passwordFile was refused'))
    write('password', '')
    await failsWith(db, /passwordFile has given no password: .* is empty/)
    assert.match(log, /still unavailable .* is empty/)
    rmSync(passwordFile)
    await failsWith(db, /passwordFile has given no password: ENOENT/)
    write('password', 'second secret\n')
    await works(db)
    assert.doesNotMatch(log, / secret/)
  })

  test('a function that never answers is given up, and called again', async (t) => {
    const clock = new ManualClock()
    let calls = 0
    const password = () => (++calls === 1 ? new Promise<string>(() => undefined) : server.password)
    const db = await Database.create(
      { url: urlOf('app'), password, schema: 'concord', timeoutMs: 1000 },
      clock,
    )
    t.after(() => db.close())
    let failure = ''
    db.connect().catch((error: Error) => (failure = error.message))
    await until('the function is called', () => calls === 1)
    await clock.advanceUntil('the timeout', () => failure !== '', 1000)
    assert.match(failure, /1000 ms, while waiting for the function storage.postgres.password$/)
    await db.connect()
  })

  test('a refused fixed password names the options for one that changes', async (t) => {
    await works(await openWith(t, { url: urlOf('app:outdated'), password: server.password }))
    await assert.rejects(openWith(t, { url: urlOf('app:outdated') }), {
      code: 'CANNOT_CONNECT',
      message: /The password was refused\. If it changes .* storage.postgres.passwordFile/,
    })
    await assert.rejects(
      openWith(t, { url: server.url, password: () => 'a', passwordFile: 'b' }),
      /found both/,
    )
  })

  test('neither the printed config nor its digests depend on it', async () => {
    const configOf = (password?: PostgresConfigOptions['password']) =>
      resolveConfig({ storage: { postgres: { url: urlOf('app'), ...(password && { password }) } } })
    for (const config of [await configOf('hunter2'), await configOf(() => 'hunter2')]) {
      const explained = explain(config, 'storage.postgres.password')
      assert.equal(explained.value, '[secret]')
      assert.doesNotMatch(inspect([printable(config), explained], { depth: 9 }), /hunter2/)
      assert.deepEqual(digestsOf(config), digestsOf(await configOf()))
    }
  })
})

test('certificates are read for each connection, and unusable files leave the last ones in use', async (t) => {
  const first = clients.issue('certified')
  const tls = {
    ca: write('ca.pem', server.ca!),
    cert: write('a.pem', first.cert),
    key: write('a.key', first.key),
  }
  const db = await openWith(t, { url: urlOf('certified'), tls })
  const stranger = clients.issue('stranger')
  write('a.pem', stranger.cert)
  rmSync(tls.ca)
  await disconnect('certified')
  await works(db)

  write('a.key', stranger.key)
  await disconnect('certified')
  await failsWith(db, /certificate authentication failed.*Earlier certificates were used.*ENOENT/)
  write('ca.pem', clients.cert)
  await failsWith(db, /Set storage.postgres.tls.ca/)
  const renewed = clients.issue('certified')
  write('a.pem', renewed.cert)
  write('a.key', renewed.key)
  write('ca.pem', server.ca!)
  await works(db)
})

test('tls.servername may be an IP address, for which the certificate must be valid', async (t) => {
  const authority = createAuthority('tunnelled')
  const { cert, key } = authority.issue('db', ['server'], '192.0.2.5')
  // PostgreSQL refuses a key that has another owner, or that others may read.
  const { uid, gid } = statSync(join(data, 'server.key'))
  for (const [name, text] of Object.entries({ 'address.crt': cert, 'address.key': key })) {
    writeFileSync(join(data, name), text, { mode: 0o600 })
    chownSync(join(data, name), uid, gid)
  }
  await server.configure({ ssl_cert_file: 'address.crt', ssl_key_file: 'address.key' })
  t.after(() => server.configure({ ssl_cert_file: null, ssl_key_file: null }))
  const authorityFile = write('tunnelled.pem', authority.cert)
  const openAs = (servername: string) =>
    openWith(t, { url: server.url, tls: { ca: authorityFile, servername } })

  await works(await openAs('192.0.2.5'))
  for (const servername of ['192.0.2.6', '2001:db8::5'])
    await assert.rejects(openAs(servername), /does not match certificate's altnames/)
})

describe('parameters of the URL', () => {
  /** The version of TLS of a session. */
  async function session(
    role: string,
    query: string,
    options: Partial<DatabaseOptions> = {},
  ): Promise<string> {
    const url = urlOf(`${role}:${server.password}`, `?${query}`)
    const all = { url, tls: { ca }, schema: 'concord', timeoutMs: 60_000, ...options }
    const db = await Database.create(all, systemPorts.clock)
    const text = 'select version from pg_stat_ssl where pid = pg_backend_pid() and 1 = $1'
    try {
      return (await db.query<{ version: string }>(text, [1]))[0]!.version
    } finally {
      await db.close()
    }
  }

  test('those that change nothing for Concord are accepted', async () => {
    const query = `connect_timeout=1 keepalives=1 keepalives_idle=5 tcp_user_timeout=9 client_encoding=LATIN1 binary=true
      gssencmode=prefer krbsrvname=x sslcompression=0 sslsni=1 load_balance_hosts=random max_protocol_version=latest
      target_session_attrs=read-write replication=false dbname=app sslnegotiation=postgres pgbouncer=true`
    assert.equal(await session('app', query.replace(/\s+/g, '&')), 'TLSv1.3')
    await assert.rejects(session('app', 'dbname=other'), {
      code: 'CONFIG_INVALID',
      message: /dbname "other"/,
    })
  })

  test('require_auth and channel_binding are enforced', async () => {
    await session('app', 'require_auth=scram-sha-256&channel_binding=require')
    await session('cleartext', 'require_auth=!md5,!none&channel_binding=prefer')
    await session('trusted', 'require_auth=none')
    await assert.rejects(
      session('cleartext', 'require_auth=scram-sha-256'),
      /method password, and require_auth/,
    )
    await assert.rejects(session('trusted', 'require_auth=!none'), /no authentication, and require_auth/)
    await assert.rejects(session('app', 'require_auth=password'), /method scram-sha-256, and require_auth/)
    for (const role of ['cleartext', 'trusted'])
      await assert.rejects(session(role, 'channel_binding=require'), /without channel binding/)
  })

  test('those for TLS work together with the option tls', async () => {
    assert.equal(await session('app', 'ssl_max_protocol_version=TLSv1.2'), 'TLSv1.2')
    const { cert, key } = clients.issue('certified')
    const encrypted = createPrivateKey(key).export({
      type: 'pkcs8',
      format: 'pem',
      cipher: 'aes-128-cbc',
      passphrase: 'p',
    })
    const files = `sslcert=${write('b.pem', cert)}&sslkey=${write('b.key', encrypted)}`
    await session('certified', `${files}&sslpassword=p`)
    await assert.rejects(session('certified', `${files}&sslpassword=q`), { code: 'CONFIG_INVALID' })
    await assert.rejects(
      session('certified', `${files}&sslcertmode=disable`),
      /requires a valid client certificate/,
    )
    await session('app', 'sslrootcert=system')
    await assert.rejects(
      session('app', 'sslrootcert=system', { tls: undefined }),
      /Set storage.postgres.tls.ca/,
    )
  })

  test('sslnegotiation=direct uses the authority of the option tls, and needs PostgreSQL 17', async () => {
    const direct = session('app', 'sslnegotiation=direct')
    if (major >= 17) assert.equal(await direct, 'TLSv1.3')
    else await assert.rejects(direct, /sslnegotiation=direct needs PostgreSQL 17/)
  })

  test('hostaddr is dialled, and the host names the certificate', async () => {
    const at = (host: string) => ({ url: `${server.url.replace('127.0.0.1', host)}?hostaddr=127.0.0.1` })
    await session('app', '', at('localhost'))
    await assert.rejects(
      session('app', '', at('db.invalid')),
      /Host: db.invalid\. is not in the cert's altnames/,
    )
  })

  test('passfile gives the password of the first line that matches', async () => {
    await rotate('a:b\\c')
    const text = `# comment\n*:*:*:app:other\nlocalhost:${server.port}:*:rotated:a\\:b\\\\c\n*:*:*:rotated:late\n`
    const query = `?passfile=${write('pgpass', text)}`
    await session('', '', { url: urlOf('rotated', query) })
    await assert.rejects(
      session('', '', { url: urlOf('cleartext', query) }),
      /no line for localhost:\d+:app:cleartext/,
    )
  })

  test('options cannot limit the time of a statement or a transaction', async (t) => {
    const names = ['statement_timeout', ...(major >= 17 ? ['transaction_timeout'] : [])]
    const url = `${server.url}?options=${encodeURIComponent(names.map((name) => `-c ${name}=1min`).join(' '))}`
    const db = await Database.create({ url, schema: 'concord', timeoutMs: 60_000 }, systemPorts.clock)
    t.after(() => db.close())
    for (const name of names) assert.deepEqual(await db.query(`show ${name}`), [{ [name]: '0' }])
  })
})
