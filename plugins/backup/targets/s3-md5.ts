/**
 * Adds `Content-MD5` to uploads to services other than Amazon S3: a bucket with Object Lock requires a checksum, and
 * all services support this one.
 */
import { isUint8Array } from 'node:util/types'
import { createHash } from 'node:crypto'
import type { S3Client } from '@aws-sdk/client-s3'
import type { Clock } from '../../../core/plugin.ts'

/** Number of bytes hashed in one turn of the event loop. */
const STEP_BYTES = 1024 * 1024

export function addContentMd5(client: S3Client, clock: Clock): void {
  client.middlewareStack.add(
    (next) => async (args) => {
      const { request } = args as { readonly request?: { headers: Record<string, string>; body?: unknown } }
      if (isUint8Array(request?.body) && request.body.length > 0)
        request.headers['content-md5'] = await md5Of(request.body, clock)
      return next(args)
    },
    { step: 'build', name: 'contentMd5' },
  )
}

async function md5Of(bytes: Uint8Array, clock: Clock): Promise<string> {
  const hash = createHash('md5')
  for (let at = 0; at < bytes.length; at += STEP_BYTES) {
    if (at > 0) await new Promise<void>((resolve) => clock.soon(resolve))
    hash.update(bytes.subarray(at, at + STEP_BYTES))
  }
  return hash.digest('base64')
}
