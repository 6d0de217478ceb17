// Backups in the buckets of a real S3 server, which checks signatures, checksums and the sizes of parts.
import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { after, before, suite, test } from 'node:test'

import { S3 } from '@aws-sdk/client-s3'
import type { S3Config } from '../../../plugins/backup/options.ts'
import {
  KEYS,
  bucketTests,
  fill,
  successorOf,
  untilWaitsFor,
  withAws,
} from '../../plugins/backup/bucket-tests.ts'
import { memoryNode } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import type { S3Service } from './s3-service.ts'
import { startSeaweed } from './seaweedfs.ts'

const credentials = { accessKeyId: KEYS.AWS_ACCESS_KEY_ID, secretAccessKey: KEYS.AWS_SECRET_ACCESS_KEY }

let server: S3Service | undefined
let admin: S3

before(async () => {
  server = await startSeaweed(credentials.accessKeyId, credentials.secretAccessKey)
  admin = new S3({ endpoint: server.endpoint, region: 'us-east-1', forcePathStyle: true, credentials })
  for (const Bucket of ['plain', 'versioned']) await admin.createBucket({ Bucket })
  await admin.putBucketVersioning({ Bucket: 'versioned', VersioningConfiguration: { Status: 'Enabled' } })
  // The first write to a new server waits for about 15 s, which must not count towards the deadline of a call.
  await admin.putObject({ Bucket: 'plain', Key: 'first', Body: 'first' })
})

after(() => server?.stop())

const emptyFolder = (bucket: string): S3Config => ({
  bucket,
  prefix: `${randomUUID()}/`,
  endpoint: server!.endpoint,
  timeoutMs: 60_000,
})

suite('backups in a bucket of SeaweedFS', () => {
  bucketTests(async () => emptyFolder('plain'))

  test('are encrypted with SSE-C, and read only with its key', async (t) => {
    withAws(t, KEYS)
    const s3 = emptyFolder('plain')
    const without = await memoryNode(t, { plugins: { backup: { s3 } } })
    const plain = await without.backup.create()
    const upload = { SSECustomerAlgorithm: 'AES256', SSECustomerKey: randomBytes(32).toString('base64') }
    const db = await memoryNode(t, { plugins: { backup: { s3: { ...s3, upload } } } })
    const small = await db.backup.create()
    await fill(db)
    const large = await db.backup.create()
    for (const { name } of [plain, small, large])
      assert.equal((await db.backup.verify({ name })).isValid, true, name)
    await assert.rejects(without.backup.restore({ name: small.name }), { code: 'STORAGE_FAILED' })
  })
})

suite('backups in a versioned bucket of SeaweedFS', () => {
  bucketTests(async () => emptyFolder('versioned'))

  test('stay as noncurrent versions after retention', async (t) => {
    withAws(t, KEYS)
    const s3 = emptyFolder('versioned')
    const db = await memoryNode(t, { plugins: { backup: { s3 } } })
    const [old, kept] = [await db.backup.create(), await db.backup.create()]
    await db.backup.cleanup({ keepCount: 1, keepDays: 0 })
    const { Versions, DeleteMarkers } = await admin.listObjectVersions({
      Bucket: s3.bucket,
      Prefix: s3.prefix,
    })
    assert.deepEqual(
      Versions?.map(({ Key, IsLatest }) => [Key, IsLatest]),
      [
        [s3.prefix + old.name, false],
        [s3.prefix + kept.name, true],
      ],
    )
    assert.deepEqual(
      DeleteMarkers?.map(({ Key }) => Key),
      [s3.prefix + old.name],
    )
  })

  test('are found behind more deleted objects than an ordinary page holds', async (t) => {
    withAws(t, KEYS)
    const s3 = emptyFolder('versioned')
    // Each deletion leaves a marker, even if there was no object. These names sort before those of new backups.
    const deleted = Array.from({ length: 1100 }, (_, at) => ({ Key: `${s3.prefix}concord_backup_1${at}` }))
    for (const Objects of [deleted.slice(0, 1000), deleted.slice(1000)])
      await admin.deleteObjects({ Bucket: s3.bucket, Delete: { Objects } })
    const start = await successorOf(t, s3)
    const { KeyCount, IsTruncated } = await admin.listObjectsV2({ Bucket: s3.bucket, Prefix: s3.prefix })
    assert.deepEqual([KeyCount, IsTruncated], [0, false], 'SeaweedFS cuts an ordinary listing')
    assert.equal(await (await start()).get('k'), 1)
  })
})

// This test ends the server, so it must be the last.
test('a new cluster waits while SeaweedFS shuts down', async (t) => {
  withAws(t, KEYS)
  const s3 = emptyFolder('plain')
  const start = await successorOf(t, s3)
  server!.beginShutdown()
  await until('the listing is empty, or the server is gone', () =>
    admin.listObjectsV2({ Bucket: s3.bucket, Prefix: s3.prefix }).then(
      ({ Contents }) => Contents === undefined,
      () => true,
    ),
  )
  // Reads get no answer until the server is gone.
  await untilWaitsFor(await start({ timeoutMs: 500 }), /s3:\/\/plain/)
})
