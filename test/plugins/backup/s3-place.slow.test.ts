// Backups in a bucket, with the SDK of AWS, against servers on this machine that are as strict as others.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { type ServerResponse, createServer } from 'node:http'
import { type AddressInfo, createServer as createTcpServer } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { type TestContext, suite, test } from 'node:test'

import S3rver from 's3rver'
import type { S3Options } from '../../../plugins/backup/options.ts'
import { s3Place } from '../../../plugins/backup/targets/s3-place.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { until } from '../../support/until.ts'
import { KEYS, bucketTests, largeFile, withAws } from './bucket-tests.ts'
import { type S3Server, s3Server } from './s3-server.ts'
import { atEnd, temporary } from '../../support/node.ts'
import { ManualClock } from '../../support/clock.ts'

const { signal } = new AbortController()

const lifetime = (clock = systemPorts.clock) => ({ clock, signal: new AbortController().signal })

async function opened(t: TestContext, { endpoint }: S3Server, s3: Partial<S3Options> = {}): Promise<Concord> {
  const backup = { s3: { bucket: 'backups', endpoint, ...s3 } }
  const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins: { backup } })
  atEnd(t, () => db.close())
  return db
}

const namesIn = async (db: Concord): Promise<string[]> => (await db.backup.list()).map(({ name }) => name)

suite('backups in a bucket', () => {
  bucketTests(async (t) => {
    const configureBuckets = [{ name: 'backups' }]
    const directory = await temporary(t)
    const server = new S3rver({ address: '127.0.0.1', port: 0, silent: true, directory, configureBuckets })
    const { port } = (await server.run()) as AddressInfo
    atEnd(t, () => server.close())
    return { bucket: 'backups', prefix: 'concord/', endpoint: `http://127.0.0.1:${port}` }
  })

  test('an endpoint that answers every request with 200 is not taken for a bucket', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server)
    const refusal = { code: 'STORAGE_FAILED', message: /check s3\.endpoint/ }
    for (const [headers, body] of [
      [{}, ''],
      [{ etag: 'W/"0"' }, '<html><body>Welcome</body></html>'],
    ] as const) {
      server.intercept = (_request, response) => Boolean(response.writeHead(200, headers).end(body))
      await assert.rejects(db.backup.list(), refusal)
      await assert.rejects(db.backup.create(), refusal)
    }
    server.intercept = ({ isUpload }, response) => isUpload && Boolean(response.end())
    await assert.rejects(db.backup.create(), refusal)
    assert.partialDeepStrictEqual((await db.status()).reports['backup'], { failed: 3, lastGood: null })

    // A proxy may drop the ETag of an upload that has arrived.
    server.intercept = ({ isUpload, key, body }, response) => {
      if (isUpload) server.objects.set(key, body)
      return isUpload && Boolean(response.end())
    }
    const { name } = await db.backup.create()
    assert.deepEqual(await namesIn(db), [name])
  })

  test('an upload that S3 confirms needs no permission to list', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    server.refuse = ({ method }) => (method === 'GET' ? { status: 403, code: 'AccessDenied' } : undefined)
    const db = await opened(t, server)
    const { name } = await db.backup.create()
    assert.ok([...server.objects.keys()].some((key) => key.endsWith(name)))
  })

  test('work where newer checksums are not supported', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    server.refuse = ({ headers }) => {
      const isNew = Object.keys(headers).some((name) => /^x-amz-(checksum|sdk-checksum|trailer)/.test(name))
      const isChunked = String(headers['content-encoding']).includes('aws-chunked')
      return isNew || isChunked ? { status: 400, code: 'InvalidArgument' } : undefined
    }
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime())
    const { file, bytes } = await largeFile(t)
    await place.write('a.backup', file, signal)
    assert.ok(server.objects.get('a.backup')!.equals(bytes))
    assert.ok((await buffer(place.read('a.backup'))).equals(bytes))
    assert.ok((await buffer(place.read('a.backup', { from: 5, to: 9 }))).equals(bytes.subarray(5, 9)))
  })

  test('work where Object Lock requires a checksum on every part', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    server.refuse = ({ headers, isUpload, body }) => {
      if (!isUpload) return undefined
      const expected = createHash('md5').update(body).digest('base64')
      return headers['content-md5'] === expected ? undefined : { status: 400, code: 'InvalidRequest' }
    }
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime())
    const { file, bytes } = await largeFile(t)
    await place.write('large.backup', file, signal)
    assert.ok(server.objects.get('large.backup')!.equals(bytes))
    assert.equal(server.requests.filter(({ isUpload }) => isUpload).length, 3)
    await writeFile(file, 'small')
    await place.write('small.backup', file, signal)
    assert.equal(String(server.objects.get('small.backup')), 'small')
  })

  test('that a rule has archived are listed as such, and do not affect others', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const s3 = { bucket: 'backups', endpoint: server.endpoint }
    const db = await open({ storage: 'memory', log: { level: 'silent' }, plugins: { backup: { s3 } } })
    atEnd(t, () => db.close())
    const old = await db.backup.create()
    server.storageClasses.set(old.name, 'GLACIER')
    server.refuse = ({ method, key }) =>
      method === 'GET' && key === old.name ? { status: 403, code: 'InvalidObjectState' } : undefined
    const [listed] = await db.backup.list()
    assert.match(listed!.problem!, /moved it to GLACIER: restore the object there first/)
    await assert.rejects(db.backup.restore({ name: old.name }), { code: 'NOT_READY', message: /GLACIER/ })
    const made = await db.backup.create()
    assert.deepEqual(
      (await db.backup.list()).map(({ name, problem }) => [name, problem === null]),
      [
        [made.name, true],
        [old.name, false],
      ],
    )
  })

  test('an archived backup can be used once its object is restored, and retention leaves it', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server)
    await db.put('a', 1)
    const { name } = await db.backup.create()
    await db.put('a', 2)
    await db.backup.create()
    server.storageClasses.set(name, 'DEEP_ARCHIVE')
    server.restoring.set(name, true)
    await assert.rejects(db.backup.restore({ name }), { code: 'NOT_READY', message: /wait until the object/ })
    server.restoring.set(name, false)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [] })
    await db.backup.restore({ name })
    assert.equal(await db.get('a'), 1)

    server.refuse = ({ headers }) =>
      'x-amz-optional-object-attributes' in headers ? { status: 501, code: 'NotImplemented' } : undefined
    assert.match((await db.backup.list())[1]!.problem!, /DEEP_ARCHIVE: restore the object there first/)
    server.storageClasses.set(name, 'GLACIER_IR')
    assert.equal((await db.backup.verify({ name })).isValid, true)
    server.storageClasses.set(name, 'INTELLIGENT_TIERING')
    server.refuse = ({ key }) => (key === name ? { status: 403, code: 'InvalidObjectState' } : undefined)
    await assert.rejects(db.backup.restore({ name }), { code: 'NOT_READY', message: /archive tier/ })
  })

  test('the parts of a failed upload are removed by the next backup, those of others stay', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server, { prefix: 'concord' })
    server.unfinished.set('of another cluster', 'concord/concord_backup_20200101T000000.000Z.backup')
    // As if the process were killed during an upload in parts.
    server.refuse = ({ isUpload, key }) => {
      if (!isUpload) return undefined
      server.unfinished.set('own', key).set('longer key', `${key}.gpg`)
      return { status: 403, code: 'AccessDenied' }
    }
    await assert.rejects(db.backup.create(), { code: 'STORAGE_FAILED' })
    server.refuse = ({ query }) => (query.has('uploads') ? { status: 403, code: 'AccessDenied' } : undefined)
    await db.backup.create()
    assert.ok(server.unfinished.has('own'), 'a backup succeeds without the permission to list uploads')
    server.refuse = () => undefined
    await db.backup.create()
    assert.deepEqual([...server.unfinished.keys()], ['of another cluster', 'longer key'])
  })

  test('deleting succeeds if the object or upload is missing, but not if the bucket is', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server)
    const { name } = await db.backup.create()
    await db.backup.create()
    let code = 'NoSuchBucket'
    server.refuse = ({ method }) => (method === 'DELETE' ? { status: 404, code } : undefined)
    await assert.rejects(db.backup.cleanup({ keepCount: 1, keepDays: 0 }), /NoSuchBucket/)
    code = 'NoSuchKey'
    assert.deepEqual((await db.backup.cleanup({ keepCount: 1, keepDays: 0 })).removed, [name])
    code = 'NoSuchUpload'
    server.unfinished.set('aborted', name)
    await db.plugin('backup').place.removeUnfinished!(name, signal)
    assert.equal(server.requests.at(-1)!.query.get('uploadId'), 'aborted')
  })

  test('all spellings of a prefix mean the same folder', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const file = join(await temporary(t), 'content')
    await writeFile(file, 'small')
    // As MinIO does.
    server.refuse = ({ query }) =>
      /\/\/|^\.\//.test(query.get('prefix') ?? '')
        ? { status: 400, code: 'XMinioInvalidObjectName' }
        : undefined
    const folders = {
      'shop/': ['shop', 'shop/', '/shop', '/shop/', './shop', 'shop//'],
      'a/b/': ['a//b', '//a/b/'],
      '': ['', '/'],
    }
    for (const [folder, prefixes] of Object.entries(folders)) {
      for (const prefix of prefixes) {
        const place = await s3Place({ bucket: 'backups', prefix, endpoint: server.endpoint }, lifetime())
        await place.write('a.backup', file, signal)
        assert.deepEqual([...server.objects.keys()], [`${folder}a.backup`], prefix)
        assert.deepEqual(
          (await place.list()).map(({ name }) => name),
          ['a.backup'],
          prefix,
        )
        await place.remove('a.backup')
      }
    }
  })

  test('backups under the prefix as it was typed stay visible, those of a longer prefix do not', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server, { prefix: '/shop' })
    const made = [await db.backup.create(), await db.backup.create(), await db.backup.create()]
    const [onAws, onMinio, latest] = made.map(({ name }) => name) as [string, string, string]
    const bytes = server.objects.get(`shop/${onAws}`)!
    for (const [prefix, name] of [
      ['/shop', onAws],
      ['shop', onMinio],
    ]) {
      server.objects.set(`${prefix}${name}`, server.objects.get(`shop/${name}`)!)
      server.objects.delete(`shop/${name}`)
    }
    const others = [`shop-eu${onAws}`, `shop2${onAws}`, `shop-eu/${onAws}`, `shop/eu/${onAws}`]
    for (const key of others) server.objects.set(key, bytes)
    assert.deepEqual(await namesIn(db), [latest, onMinio, onAws])
    for (const name of [onAws, onMinio]) assert.equal((await db.backup.verify({ name })).isValid, true)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [onMinio, onAws] })
    assert.deepEqual([...server.objects.keys()], [`shop/${latest}`, ...others])
  })

  test('a listing reads all pages, and fails if they never end', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    server.pageSize = 2
    for (const key of ['a', 'b', 'c', 'd', 'e', 'logs/1', 'logs/2', 'logs/3'])
      server.objects.set(key, Buffer.of(1))
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime())
    assert.equal((await place.list()).map(({ name }) => name).join(''), 'abcde')
    assert.equal(server.requests.length, 3, 'objects in other folders cost no requests')
    for (const next of ['', '<NextContinuationToken>same</NextContinuationToken>']) {
      server.intercept = (_request, response) => {
        response.end(`<ListBucketResult><IsTruncated>true</IsTruncated>${next}</ListBucketResult>`)
        return true
      }
      await assert.rejects(place.list(), {
        code: 'STORAGE_FAILED',
        message: /without a new continuation token/,
      })
    }
  })

  test('an upload without an answer ends with its call, and does not block the next backup', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    // Only the end of the call can end the request.
    const db = await opened(t, server, { timeoutMs: 3_600_000 })
    await db.put('a', 1)
    const call = new AbortController()
    let isClosed = false
    server.intercept = ({ method }, response) => {
      if (method !== 'PUT' || call.signal.aborted) return false
      response.on('close', () => (isClosed = true))
      call.abort()
      return true
    }
    await assert.rejects(db.backup.create({ signal: call.signal }))
    await until('the connection is closed', () => isClosed)
    const { name } = await until('another backup succeeds', () =>
      db.backup.create().catch((error) => {
        if (error.code !== 'CONFLICT') throw error
        return undefined
      }),
    )
    assert.deepEqual(await namesIn(db), [name])
  })

  test('each kind of request fails at its deadline, and closes its connection', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const clock = new ManualClock()
    // The checksum of a part yields between its steps.
    const own = Object.assign(clock, { soon: (run: () => void) => void setImmediate(run) })
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime(own))
    const small = join(await temporary(t), 'small')
    await writeFile(small, 'small')
    const large = join(await temporary(t), 'large')
    await writeFile(large, Buffer.alloc(5 * 1024 * 1024 + 1))
    const write = () => place.write('a.backup', large, signal)
    const stalls: readonly (readonly [
      () => Promise<unknown>,
      request: RegExp,
      limitMs: number,
      body?: string,
    ])[] = [
      [() => place.list(), /^GET/, 30_000],
      [() => place.list(), /^GET/, 30_000, '<ListBucketResult>'],
      [() => buffer(place.read('a.backup')), /^GET/, 30_000],
      [() => place.remove('a.backup'), /^DELETE/, 30_000],
      [() => place.removeUnfinished!('a.backup', signal), /^GET/, 30_000],
      [() => place.write('a.backup', small, signal), /^PUT/, 30_000],
      [write, /^POST uploads/, 30_000],
      // Four parts of 5 MiB share the uplink.
      [write, /^PUT partNumber=1/, 630_000],
      [write, /^POST uploadId/, 600_000, ' '],
    ]
    for (const [call, stalled, limitMs, body] of stalls) {
      let [hasArrived, isClosed] = [false, false]
      server.intercept = ({ method, query }, response) => {
        if (!stalled.test(`${method} ${query.toString()}`)) return false
        if (body !== undefined) response.write(body)
        response.on('close', () => (isClosed = true))
        return (hasArrived = true)
      }
      const message = new RegExp(`a request did not finish within ${limitMs} ms; plugins.backup.s3.timeoutMs`)
      const failed = assert.rejects(call(), { code: 'STORAGE_FAILED', message })
      await until('only the stalled request is open', () => hasArrived && clock.pending === 1)
      clock.tick(limitMs)
      await failed
      await until('the connection is closed', () => isClosed)
      await until('the parts are removed', () => server.unfinished.size === 0 && clock.pending === 0)
    }
  })

  test('a download fails when its body trickles, but not when its reader is slow', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const clock = new ManualClock()
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime(clock))
    let body!: ServerResponse
    server.intercept = (_request, response) => (body = response).write('a')
    const chunks = place.read('a.backup')[Symbol.asyncIterator]()
    await chunks.next()
    clock.tick(3_600_000)
    const second = chunks.next()
    await until('the reader waits', () => clock.pending === 1)
    clock.tick(20_000)
    body.write('b')
    assert.equal(String((await second).value), 'b')
    const failed = assert.rejects(chunks.next(), {
      code: 'STORAGE_FAILED',
      message: /reading a\.backup stalled/,
    })
    await until('the reader waits', () => clock.pending === 1)
    clock.tick(10_000)
    await failed
    await until('the connection is closed', () => body.closed)
  })

  test('a stuck backup is counted and frees the next, and a closing node ends its requests', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const db = await opened(t, server, { timeoutMs: 100 })
    server.intercept = () => true
    for (let run = 0; run < 2; run++)
      await assert.rejects(db.backup.create(), { code: 'STORAGE_FAILED', message: /within 100 ms/ })
    assert.equal(((await db.status()).reports['backup'] as { failed: number }).failed, 2)

    let listing: ServerResponse | undefined
    server.intercept = ({ query }, response) => {
      if (query.get('prefix') === 'patient/') listing = response
      return true
    }
    const patient = await opened(t, server, { prefix: 'patient/', timeoutMs: 3_600_000 })
    await until('the node lists the backups', () => listing)
    await patient.close()
    await until('the connection is closed', () => listing!.closed)
  })

  test('an endpoint without a scheme is used with TLS and its own name', async (t) => {
    withAws(t, KEYS)
    const first = Promise.withResolvers<Buffer>()
    const server = createTcpServer((socket) => {
      socket.on('error', () => undefined)
      socket.once('data', (bytes) => {
        first.resolve(bytes as Buffer)
        socket.destroy()
      })
    })
    await new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve))
    atEnd(t, async () => server.close())
    const { port } = server.address() as AddressInfo
    const place = await s3Place({ bucket: 'backups', endpoint: `localhost:${port}` }, lifetime())
    await assert.rejects(place.list(), { code: 'STORAGE_FAILED' })
    const hello = await first.promise
    assert.equal(hello[0], 22, 'a TLS handshake')
    assert.ok(hello.includes('localhost') && !hello.includes('backups.'))
  })

  test('a wrong bucket or endpoint is refused at the start, and a missing http:// is named', async (t) => {
    withAws(t, KEYS)
    const start = (s3: { readonly bucket: string; readonly endpoint: string }) =>
      open({ storage: 'memory', plugins: { backup: { s3 } } })
    const endpoint = {
      code: 'CONFIG_INVALID',
      message: /s3\.endpoint: found "no url", expected one such as https:/,
    }
    await assert.rejects(start({ bucket: 'backups', endpoint: 'no url' }), endpoint)
    const bucket = { code: 'CONFIG_INVALID', message: /s3\.bucket: found "s3:\/\/backups"/ }
    await assert.rejects(start({ bucket: 's3://backups', endpoint: 'localhost' }), bucket)
    const server = await s3Server(t)
    const place = await s3Place(
      { bucket: 'backups', endpoint: server.endpoint.replace('http://', '') },
      lifetime(),
    )
    await assert.rejects(place.list(), {
      code: 'STORAGE_FAILED',
      message: /service without TLS begins with http:/,
    })
  })

  test('credentials that expire during an upload are renewed', async (t) => {
    const server = await s3Server(t)
    let given = 0
    const role = createServer((_request, response) => {
      // Each pair is good for less than the SDK wants to have left: it asks again for the next request.
      const Expiration = new Date(Date.now() + 60_000).toISOString()
      given++
      const keys = {
        AccessKeyId: `KEY${given}`,
        SecretAccessKey: 'secret',
        Token: `session ${given}`,
        Expiration,
      }
      response.setHeader('content-type', 'application/json').end(JSON.stringify(keys))
    })
    await new Promise<void>((resolve) => void role.listen(0, '127.0.0.1', resolve))
    t.after(() => role.close())
    const { port } = role.address() as AddressInfo
    withAws(t, { AWS_CONTAINER_CREDENTIALS_FULL_URI: `http://127.0.0.1:${port}/role` })
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime())
    const { file, bytes } = await largeFile(t)
    await place.write('a.backup', file, signal)
    assert.ok(server.objects.get('a.backup')!.equals(bytes))
    const sessions = new Set(server.requests.map(({ headers }) => headers['x-amz-security-token']))
    assert.ok(sessions.size > 1, `${sessions.size} sessions for ${server.requests.length} requests`)
  })

  test('a wrong clock is corrected for every part, or reported', async (t) => {
    withAws(t, KEYS)
    const server = await s3Server(t)
    const aheadMs = 3_600_000
    const skewed = (date: string): boolean => {
      const said = Date.parse(date.replace(/(....)(..)(..)T(..)(..)(..)Z/, '$1-$2-$3T$4:$5:$6Z'))
      return Math.abs(said - (Date.now() + aheadMs)) > 900_000
    }
    const refusal = () => ({
      status: 403,
      code: 'RequestTimeTooSkewed',
      headers: { date: new Date(Date.now() + aheadMs).toUTCString() },
    })
    // The SDK sets its clock by every response, so those that succeed must have the server's time, too.
    server.intercept = (_, response) => {
      response.setHeader('date', refusal().headers.date)
      return false
    }
    server.refuse = ({ headers }) => (skewed(String(headers['x-amz-date'])) ? refusal() : undefined)
    const place = await s3Place({ bucket: 'backups', endpoint: server.endpoint }, lifetime())
    const { file, bytes } = await largeFile(t)
    await place.write('a.backup', file, signal)
    assert.ok(server.objects.get('a.backup')!.equals(bytes))
    server.refuse = refusal
    await assert.rejects(place.list(), {
      code: 'STORAGE_FAILED',
      message: /RequestTimeTooSkewed: .* the clock of this machine is 3\d{3} s behind that of the service/,
    })
  })
})
