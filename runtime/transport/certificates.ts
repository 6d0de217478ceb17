/**
 * Reads the files of `cluster.tls`, and checks them before a node starts with them. What every peer would
 * refuse is reported here, once, with the name of the file: a file without a certificate or a key, a key that
 * does not match, a certificate that `ca` has not signed. To check that, this node does a TLS handshake with
 * itself. A certificate that has expired, or is not valid yet, does not prevent the start: clocks may still
 * be corrected, and a single node needs no trust of peers.
 */
import { readFile } from 'node:fs/promises'
import { duplexPair } from 'node:stream'
import tls from 'node:tls'

import type { CertificateDates } from '../../engine/helpers/certificate-dates.ts'
import { checkedCertificate, wrongFile } from '../../engine/helpers/certificate-files.ts'
import { pemText } from '../../engine/helpers/text.ts'
import { messageOf } from '../../core/errors.ts'
import { namesOf, notForNode, ONLY_13, isForNode } from './security.ts'

/** Paths, as `cluster.tls` has them. */
export interface CertificateFiles {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

/** `ca`, `cert` and `key` are PEM texts. The dates are those of the node's own certificate. */
export type Certificates = CertificateFiles & CertificateDates

const TIMES = new Set(['CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID'])

/**
 * @param node the node that the certificate must belong to, if that matters.
 * @throws `CONFIG_INVALID` - names the option, the file and what is wrong.
 */
export async function readCertificates(files: CertificateFiles, node?: string): Promise<Certificates> {
  const read = async (part: keyof CertificateFiles): Promise<string> => {
    try {
      return pemText(await readFile(files[part]))
    } catch (error) {
      throw wrongFile(`cluster.tls.${part}`, `cannot read ${files[part]}: ${messageOf(error)}`, error)
    }
  }
  const texts = { ca: await read('ca'), cert: await read('cert'), key: await read('key') }
  const own = checkedCertificate('cluster.tls', files, texts)
  const names = namesOf(own)
  if (node !== undefined && !isForNode(names, node)) {
    throw wrongFile('cluster.tls.cert', `${files.cert}: ${notForNode(names, node)}`)
  }
  const refusal = await refusalOf(texts)
  if (refusal !== undefined && !TIMES.has(refusal)) {
    const why =
      refusal === 'INVALID_PURPOSE'
        ? 'it and its authority must allow both server and client authentication (serverAuth and clientAuth)'
        : `${files.ca} has not signed it (${refusal})`
    throw wrongFile('cluster.tls.cert', `peers would refuse ${files.cert}: ${why}`)
  }
  const notNow =
    refusal && `${files.cert} is valid from ${own.validFrom} to ${own.validTo}, and not now (${refusal})`
  return { ...texts, endsAtMs: Date.parse(own.validTo), notNow }
}

/**
 * The error that a peer with the same `ca` would report for the certificate, as server and as client;
 * undefined: none.
 */
async function refusalOf({ ca, cert, key }: CertificateFiles): Promise<string | undefined> {
  const own = { ...ONLY_13, ca, cert, key, rejectUnauthorized: false }
  const [near, far] = duplexPair()
  const server = tls.createServer({ ...own, requestCert: true })
  try {
    return await new Promise((resolve) => {
      const refuse = (error: NodeJS.ErrnoException): void => resolve(error.code ?? error.message)
      server.once('tlsClientError', refuse)
      server.once('secureConnection', (socket) => {
        socket.on('error', () => {})
        const reason = client.authorizationError ?? socket.authorizationError
        resolve(reason === null || reason === undefined ? undefined : codeOf(reason))
      })
      const client = tls.connect({ ...own, socket: near, checkServerIdentity: () => undefined })
      client.on('error', refuse)
      server.emit('connection', far)
    })
  } finally {
    near.destroy()
    far.destroy()
  }
}

/** The types call it an error, Node.js gives the code. */
const codeOf = (reason: Error | string): string =>
  typeof reason === 'string' ? reason : ((reason as NodeJS.ErrnoException).code ?? reason.message)
