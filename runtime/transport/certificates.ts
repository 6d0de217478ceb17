/**
 * Reads and checks the files of `cluster.tls`, with which the nodes of a cluster (the peers) authenticate each other.
 *
 * With a wrong file, every peer would refuse this node again and again. It is more helpful to report the mistake once,
 * with the name of the file, before the node uses it. The mistakes include a file without a certificate or key, a key
 * that does not match the certificate, and a certificate that the authority in `ca` has not signed. To find out what a
 * peer would say, the node does a TLS handshake with itself, in memory.
 *
 * A certificate that has expired, or is not valid yet, does not prevent the start. The clock may still be corrected,
 * and a node that runs alone needs no peer to trust it. The result describes that problem in its field `notNow`.
 */
import { readFile } from 'node:fs/promises'
import { duplexPair } from 'node:stream'
import tls from 'node:tls'

import type { CertificateDates } from '../../engine/helpers/certificate-dates.ts'
import { checkedCertificate, wrongFile } from '../../engine/helpers/certificate-files.ts'
import { pemText } from '../../engine/helpers/text.ts'
import { messageOf } from '../../core/errors.ts'
import { namesOf, notForNode, ONLY_13, isForNode } from './security.ts'

/** The paths of the authority's certificate, and of this node's certificate and private key. */
export interface CertificateFiles {
  readonly ca: string
  readonly cert: string
  readonly key: string
}

/**
 * The result of `readCertificates`:
 * - `ca`, `cert` and `key` are the contents of the files as PEM text, not their paths.
 * - `endsAtMs` is when the node's own certificate expires.
 * - `notNow` is a message if that certificate has expired or is not valid yet, and otherwise undefined.
 */
export type Certificates = CertificateFiles & CertificateDates

/** The error codes that concern only the dates of a certificate. */
const TIMES = new Set(['CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID'])

/**
 * Reads the three files, and checks them.
 *
 * @param node if given, the certificate must name this node.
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
  const certificate = checkedCertificate('cluster.tls', files, texts)
  const names = namesOf(certificate)
  if (node !== undefined && !isForNode(names, node)) {
    throw wrongFile('cluster.tls.cert', `${files.cert}: ${notForNode(names, node)}`)
  }
  const refusal = await refusalOf(texts)
  if (refusal !== undefined && !TIMES.has(refusal)) {
    const reason =
      refusal === 'INVALID_PURPOSE'
        ? 'it and its authority must allow both server and client authentication (serverAuth and clientAuth)'
        : `${files.ca} has not signed it (${refusal})`
    throw wrongFile('cluster.tls.cert', `peers would refuse ${files.cert}: ${reason}`)
  }
  const notNow =
    refusal &&
    `${files.cert} is valid from ${certificate.validFrom} to ${certificate.validTo}, and not now (${refusal})`
  return { ...texts, endsAtMs: Date.parse(certificate.validTo), notNow }
}

/**
 * Returns the code of the error with which a peer that has the same `ca` would refuse the certificate, or undefined if
 * the peer would accept it. The arguments are PEM texts.
 *
 * A node both opens and accepts connections. So the certificate is tried in both roles, by a TLS client and a TLS
 * server that talk over a pair of streams.
 */
async function refusalOf({ ca, cert, key }: CertificateFiles): Promise<string | undefined> {
  // Let the handshake finish even with a bad certificate. Each side then has its verdict in `authorizationError`.
  const tlsOptions = { ...ONLY_13, ca, cert, key, rejectUnauthorized: false }
  const [near, far] = duplexPair()
  const server = tls.createServer({ ...tlsOptions, requestCert: true })
  try {
    return await new Promise((resolve) => {
      const refuse = (error: NodeJS.ErrnoException): void => resolve(error.code ?? error.message)
      server.once('tlsClientError', refuse)
      server.once('secureConnection', (socket) => {
        socket.on('error', () => {})
        const reason = client.authorizationError ?? socket.authorizationError
        resolve(reason === null || reason === undefined ? undefined : codeOf(reason))
      })
      const client = tls.connect({ ...tlsOptions, socket: near, checkServerIdentity: () => undefined })
      client.on('error', refuse)
      server.emit('connection', far)
    })
  } finally {
    near.destroy()
    far.destroy()
  }
}

/**
 * Returns the code of an `authorizationError`. Its declared type is `Error`, but Node.js gives the code as a string.
 */
const codeOf = (reason: Error | string): string =>
  typeof reason === 'string' ? reason : ((reason as NodeJS.ErrnoException).code ?? reason.message)
