/** Reads the certificate and the key of the server, at the start and whenever the files change. */
import { readFileSync, statSync } from 'node:fs'
import { createSecureContext } from 'node:tls'
import { ConcordError, pemText } from '../../../core/plugin.ts'
import type { HttpConfig } from '../options.ts'

type TlsFiles = NonNullable<HttpConfig['tls']>

export interface TlsOptions {
  readonly cert: Buffer
  readonly key: Buffer
  readonly ca?: Buffer
  readonly requestCert: boolean
  readonly rejectUnauthorized: boolean
  readonly minVersion: 'TLSv1.2'
}

/** @throws `CONFIG_INVALID` - a file cannot be read, or the certificate and the key do not match. Names the option. */
export function readTls({ cert, key, ca }: TlsFiles): TlsOptions {
  const pair = { cert: read('cert', cert), key: read('key', key), minVersion: 'TLSv1.2' as const }
  const clients = ca === undefined ? {} : { ca: read('ca', ca) }
  const isStrict = ca !== undefined
  const options = { ...pair, ...clients, requestCert: isStrict, rejectUnauthorized: isStrict }
  try {
    createSecureContext(options)
  } catch (error) {
    throw invalid(`certificate ${cert} and key ${key} cannot be used: ${(error as Error).message}`, error)
  }
  return options
}

function read(option: string, file: string): Buffer {
  try {
    return Buffer.from(pemText(readFileSync(file)))
  } catch (error) {
    throw invalid(
      `${option}: ${file} cannot be read (${(error as NodeJS.ErrnoException).code ?? 'unknown'})`,
      error,
    )
  }
}

/** Returns a text that changes when one of the files is written, replaced, removed or created. */
export function stampOf({ cert, key, ca }: TlsFiles): string {
  return [cert, key, ...(ca === undefined ? [] : [ca])].map(stamp).join(' ')
}

/** Never throws, because a timer calls it. If the file cannot be examined, `readTls` then reports the cause. */
function stamp(file: string): string {
  try {
    const { ino, mtimeMs, size } = statSync(file)
    return `${ino}.${mtimeMs}.${size}`
  } catch {
    return '-'
  }
}

const invalid = (why: string, cause: unknown): ConcordError =>
  new ConcordError('CONFIG_INVALID', `plugins.http.tls: ${why}`, { cause })
