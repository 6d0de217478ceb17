// Backups in the buckets of a real S3 server, which checks signatures, checksums and the sizes of parts.
import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { after, before, suite, test } from 'node:test'

import { S3 } from '@aws-sdk/client-s3'
import type { S3Options } from '../../../plugins/backup/options.ts'
import { KEYS, bucketTests, fill, withAws } from '../../plugins/backup/bucket-tests.ts'
import { memoryNode } from '../../support/node.ts'
import { type Seaweed, startSeaweed } from './seaweedfs.ts'

const credentials = { accessKeyId: KEYS.AWS_ACCESS_KEY_ID, secretAccessKey: KEYS.AWS_SECRET_ACCESS_KEY }

let server: Seaweed | undefined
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

const emptyFolder = (bucket: string): S3Options => ({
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
    await db.backup.cleanup({ keepCount: 1 })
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
})
