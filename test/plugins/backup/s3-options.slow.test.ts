// Buckets that need more than a name: another region, another form of address, and options for the SDK of AWS.
import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import dns from 'node:dns'
import { writeFile } from 'node:fs/promises'
import { Agent } from 'node:http'
import type { LookupFunction } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import type { S3Options } from '../../../plugins/backup/options.ts'
import type { Concord } from '../../../runtime/index.ts'
import { commands } from '../../support/cli/command.ts'
import { memoryNode, temporary } from '../../support/node.ts'
import { KEYS, fill, withAws } from './bucket-tests.ts'
import { type Refusal, type S3Server, s3Server } from './s3-server.ts'

const opened = (t: TestContext, { endpoint }: S3Server, s3: Partial<S3Options> = {}): Promise<Concord> =>
  memoryNode(t, { plugins: { backup: { s3: { bucket: 'backups', endpoint, ...s3 } } } })

/** Every name is this machine. */
const lookup: LookupFunction = (_name, { all }, done) =>
  process.nextTick(() => done(null, all ? [{ address: '127.0.0.1', family: 4 }] : '127.0.0.1', 4))

/** Makes a backup in one request and one in parts, and reads and removes them. */
async function useBucket(db: Concord): Promise<void> {
  const small = await db.backup.create()
  await fill(db)
  const large = await db.backup.create()
  assert.deepEqual(await db.backup.list(), [large, small])
  await db.put('later', 1)
  await db.backup.restore({ name: large.name })
  assert.equal(await db.get('later'), undefined)
  assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [small.name] })
}

const toRegion = (region: string, status = 301, code = 'PermanentRedirect'): Refusal => ({
  status,
  code,
  headers: { 'x-amz-bucket-region': region },
})

const regionOf = ({ headers }: S3Server['requests'][number]): string => headers.authorization!.split('/')[2]!

test('a bucket in another region is used after one redirect', async (t) => {
  const server = await s3Server(t)
  // The config is that for Amazon S3.
  withAws(t, { ...KEYS, AWS_ENDPOINT_URL_S3: server.endpoint })
  server.refuse = (request) => (regionOf(request) === 'eu-west-1' ? undefined : toRegion('eu-west-1'))
  const db = await memoryNode(t, { plugins: { backup: { s3: { bucket: 'backups' } } } })
  await db.backup.list()
  server.requests.length = 0
  await useBucket(db)
  assert.deepEqual(new Set(server.requests.map(regionOf)), new Set(['eu-west-1']))
})

test('each answer that names the region is followed, also by parts that are under way', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  const db = await opened(t, server, { region: 'us-west-2' })
  await fill(db)
  const answers: Readonly<Record<string, Refusal>> = {
    'eu-west-1': toRegion('eu-west-1'),
    'eu-west-2': toRegion('eu-west-2', 307, 'TemporaryRedirect'),
    'eu-south-1': toRegion('eu-south-1', 400, 'IllegalLocationConstraintException'),
    garage: { status: 400, code: 'AuthorizationHeaderMalformed', more: '<Region>garage</Region>' },
  }
  for (const [region, answer] of Object.entries(answers)) {
    server.refuse = (request) => (request.isUpload && regionOf(request) !== region ? answer : undefined)
    const { name } = await db.backup.create()
    assert.equal((await db.backup.verify({ name })).isValid, true, region)
  }
})

test('a redirect that is endless, invalid or turned off fails, and the error names the region', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  server.refuse = (request) => toRegion(regionOf(request) === 'one' ? 'two' : 'one')
  const endless = await opened(t, server)
  await assert.rejects(endless.backup.list(), { code: 'STORAGE_FAILED', message: /region (?:one|two)$/ })
  server.refuse = () => toRegion('not/a.region')
  await assert.rejects(endless.backup.list(), { code: 'STORAGE_FAILED', message: /PermanentRedirect/ })
  server.refuse = (request) => (regionOf(request) === 'eu-west-1' ? undefined : toRegion('eu-west-1'))
  assert.deepEqual(await endless.backup.list(), [])
  const fixed = await opened(t, server, { client: { followRegionRedirects: false } })
  await assert.rejects(fixed.backup.list(), { code: 'STORAGE_FAILED', message: /region eu-west-1$/ })
})

test('forcePathStyle: false puts the bucket into the host name, and every request has the options of the agent', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  t.mock.method(dns, 'lookup', () => assert.fail('a request does not use the lookup of the agent'))
  const host = `storage.test:${new URL(server.endpoint).port}`
  const s3 = { endpoint: `http://${host}`, client: { requestHandler: { httpAgent: { lookup } } } }
  const hosts = (): unknown[] => [...new Set(server.requests.map(({ headers }) => headers.host))]
  await useBucket(await opened(t, server, { ...s3, forcePathStyle: false }))
  assert.deepEqual(hosts(), [`backups.${host}`])
  await (await opened(t, server, s3)).backup.list()
  assert.deepEqual(hosts(), [`backups.${host}`, host])
})

test('client takes credentials as an object or a function, and an agent, which outlives the node', async (t) => {
  withAws(t, {})
  const server = await s3Server(t)
  const httpAgent = new Agent({ keepAlive: true })
  t.after(() => httpAgent.destroy())
  const connects = t.mock.method(httpAgent, 'createConnection')
  const destroys = t.mock.method(httpAgent, 'destroy')
  const keys = { accessKeyId: 'GIVEN', secretAccessKey: 'secret' }
  for (const credentials of [keys, async () => keys]) {
    const db = await opened(t, server, { client: { credentials, requestHandler: { httpAgent } } })
    await db.backup.create()
    await db.close()
  }
  assert.ok(server.requests.every(({ headers }) => headers.authorization!.includes('Credential=GIVEN/')))
  assert.ok(connects.mock.callCount() > 0)
  assert.equal(destroys.mock.callCount(), 0)
})

test('upload sets the headers of new objects, and names the owner and the payer in every request', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  const encryption = { ServerSideEncryption: 'aws:kms', SSEKMSKeyId: 'alias/backups' }
  const upload = { ...encryption, ExpectedBucketOwner: '111122223333', RequestPayer: 'requester' }
  await useBucket(await opened(t, server, { upload }))
  for (const { method, query, headers } of server.requests) {
    const isNew = method === 'PUT' ? !query.has('uploadId') : method === 'POST' && query.has('uploads')
    assert.equal(headers['x-amz-server-side-encryption'], isNew ? 'aws:kms' : undefined)
    assert.equal(headers['x-amz-server-side-encryption-aws-kms-key-id'], isNew ? 'alias/backups' : undefined)
    assert.equal(headers['x-amz-expected-bucket-owner'], '111122223333')
    assert.equal(headers['x-amz-request-payer'], 'requester')
  }
})

test('the key of SSE-C is also sent with reads, and backups from before it stay readable', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  const plain = await (await opened(t, server)).backup.create()
  const SSECustomerKey = randomBytes(32)
  const md5 = createHash('md5').update(SSECustomerKey).digest('base64')
  server.refuse = ({ method, key, headers }) => {
    const isKeyed = key !== '' && key !== plain.name && method !== 'DELETE'
    const sent = headers['x-amz-server-side-encryption-customer-key-md5']
    return sent === (isKeyed ? md5 : undefined) ? undefined : { status: 400, code: 'InvalidRequest' }
  }
  const db = await opened(t, server, { upload: { SSECustomerAlgorithm: 'AES256', SSECustomerKey } })
  await fill(db)
  for (const { name } of [await db.backup.create(), plain])
    assert.equal((await db.backup.verify({ name })).isValid, true)
})

test('a field that Concord sets is refused by its name, and so is an instance instead of options', async (t) => {
  withAws(t, KEYS)
  const server = await s3Server(t)
  const refused = (s3: Partial<S3Options>, message: RegExp): Promise<void> =>
    assert.rejects(opened(t, server, s3), { code: 'CONFIG_INVALID', message })
  for (const field of ['Bucket', 'Key', 'Body', 'ContentLength', 'ChecksumSHA256'])
    await refused({ upload: { [field]: 'x' } }, new RegExp(`s3\\.upload\\.${field}: Concord sets`))
  for (const field of ['region', 'endpoint', 'forcePathStyle'])
    await refused(
      { client: { [field]: 'x' } },
      new RegExp(`s3\\.client\\.${field}: .*backup\\.s3\\.${field}`),
    )
  await refused({ client: new Agent() }, /s3\.client: expected a plain object of options, found an instance/)
})

test('no printed config has the secrets in client and upload', async (t) => {
  const dir = await temporary(t)
  const client = { credentials: { accessKeyId: 'hidden-1', secretAccessKey: 'hidden-2' } }
  const s3 = { bucket: 'backups', client, upload: { SSECustomerKey: 'hidden-3' } }
  await writeFile(join(dir, 'concord.config.json'), JSON.stringify({ plugins: { backup: { s3 } } }))
  const run = commands(t, dir)
  for (const args of [
    ['print'],
    ...['client', 'upload'].map((one) => ['explain', `plugins.backup.s3.${one}`]),
  ]) {
    const { code, stdout, stderr } = await run(['config', ...args])
    assert.equal(code, 0, stderr)
    assert.match(stdout, /\[secret\]/)
    assert.doesNotMatch(stdout + stderr, /hidden-/)
  }
})
