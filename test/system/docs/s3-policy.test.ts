/** Compares the IAM policy in docs/backup.md with the requests in the source of the plugin. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('../../../', import.meta.url))
const read = (file: string) => readFileSync(root + file, 'utf8')

const BUCKET = 'arn:aws:s3:::backups'
const OBJECTS = `${BUCKET}/concord/*`

/** The action and resource that each class of the SDK needs. */
const NEEDS: Readonly<Record<string, string>> = {
  AbortMultipartUploadCommand: `s3:AbortMultipartUpload ${OBJECTS}`,
  DeleteObjectCommand: `s3:DeleteObject ${OBJECTS}`,
  GetObjectCommand: `s3:GetObject ${OBJECTS}`,
  ListMultipartUploadsCommand: `s3:ListBucketMultipartUploads ${BUCKET}`,
  ListObjectsV2Command: `s3:ListBucket ${BUCKET}`,
  Upload: `s3:PutObject ${OBJECTS}`,
}

test('the policy for S3 allows the requests of the plugin, and no other action', () => {
  const source = globSync('plugins/backup/**/*.ts', { cwd: root }).map(read).join('')
  const needed = [...source.matchAll(/\bnew [\w.#]*\b(\w+Command|Upload)\(/g)].map(
    ([, name]) => NEEDS[name!] ?? name,
  )
  const [, policy] = /^```json policy\.json\n([^]*?)^```/m.exec(read('docs/backup.md'))!
  const { Statement } = JSON.parse(policy!) as { Statement: { Action: string[]; Resource: string }[] }
  const allowed = Statement.flatMap(({ Action, Resource }) => Action.map((one) => `${one} ${Resource}`))
  assert.deepEqual(new Set(allowed), new Set(needed))
})
