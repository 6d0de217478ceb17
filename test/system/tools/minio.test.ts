// Backups in the buckets of MinIO, as packaged by conda-forge, on 127.0.0.1.
import { randomUUID } from 'node:crypto'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, suite } from 'node:test'

import { S3 } from '@aws-sdk/client-s3'
import { bucketTests } from '../../plugins/backup/bucket-tests.ts'
import { freePorts } from '../../support/ports.ts'
import { type S3Service, startService, statusOf } from './s3-service.ts'

/** MinIO requires a secret of eight characters. */
const credentials = { accessKeyId: 'tester', secretAccessKey: 'a-test-secret' }
const keys = {
  AWS_ACCESS_KEY_ID: credentials.accessKeyId,
  AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
}

let server: S3Service | undefined

before(async () => {
  const [port] = await freePorts(1)
  const endpoint = `http://127.0.0.1:${port}`
  server = await startService('minio', {
    endpoint,
    dir: await mkdtemp(join(tmpdir(), 'concord-minio-')),
    args: ['server', `--address=127.0.0.1:${port}`, 'data'],
    env: {
      MINIO_ROOT_USER: credentials.accessKeyId,
      MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
      MINIO_BROWSER: 'off',
      // It would otherwise ask its makers for a newer release.
      MINIO_UPDATE: 'off',
    },
    isReady: async () => (await statusOf(`${endpoint}/minio/health/cluster`)) === 200,
  })
  const admin = new S3({ endpoint, region: 'us-east-1', forcePathStyle: true, credentials })
  for (const Bucket of ['plain', 'versioned']) await admin.createBucket({ Bucket })
  await admin.putBucketVersioning({ Bucket: 'versioned', VersioningConfiguration: { Status: 'Enabled' } })
})

after(() => server?.stop())

for (const bucket of ['plain', 'versioned']) {
  suite(`backups in a ${bucket} bucket of MinIO`, () => {
    const emptyFolder = async () => ({
      bucket,
      prefix: `${randomUUID()}/`,
      endpoint: server!.endpoint,
      timeoutMs: 60_000,
    })
    bucketTests(emptyFolder, keys)
  })
}
