/**
 * How peers authenticate each other: TLS 1.3 with a key that all members derive from `cluster.secret`, mutual
 * TLS, or nothing, on loopback or when the config says `insecure`. node:tls does all of the cryptography.
 *
 * With a shared secret there are no certificates at all: a peer that presents one is not a member (and must
 * not be taken for one, whichever authority has signed it). With mutual TLS each node is client and server,
 * so a certificate must be good for both: one issued for mere clients of this cluster does not admit a peer.
 * And it is valid for its own node only: a stolen one impersonates that node, and no other.
 */
import { hkdfSync, X509Certificate } from 'node:crypto'
import { connect as connectPlain, type Socket } from 'node:net'
import tls from 'node:tls'

import { ConcordError } from '../../core/errors.ts'
import type { PeerCertificates } from '../../core/ports.ts'
import { type HostPort, isLoopback } from '../../core/base/address.ts'

export type Security =
  /** The secret of all members, or several while it is rotated; only as good as it is hard to guess. */
  | { readonly kind: 'secret'; readonly secret: string | readonly string[]; readonly clusterName: string }
  /** PEM texts. The peer's certificate must be signed by one of `ca`. */
  | {
      readonly kind: 'tls'
      readonly cert: string | Buffer
      readonly key: string | Buffer
      readonly ca: string | Buffer
    }
  /** Neither encryption nor authentication. Beyond loopback only when `insecure`. */
  | { readonly kind: 'plain'; readonly insecure: boolean }

const TAGGED = 'concord/2'
/** What a dialler gets for a wrong key, and for an unknown identity. */
const KEY_REFUSED = /ALERT_(?:DECRYPT_ERROR|ILLEGAL_PARAMETER|HANDSHAKE_FAILURE)/
const SALT = 'concord-kv peers 1'
/** TLS 1.3 ties a pre-shared key to the hash of the suite, and Node.js's callback to SHA-256. */
const PSK_SUITE = 'TLS_AES_128_GCM_SHA256'
export const ONLY_13 = { minVersion: 'TLSv1.3', maxVersion: 'TLSv1.3' } as const
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1'
const CLIENT_AUTH = '1.3.6.1.5.5.7.3.2'

/** @param dialAgain is given if the peer has refused a key, and this node has a further one to offer. */
type DialFailed = (error: Error, dialAgain?: () => Socket) => void

export interface Secured {
  /** The names in this node's certificate; undefined without certificates. */
  readonly ownNames?: readonly string[] | undefined
  /** Whether frames need a checksum of their own. */
  readonly checksums: boolean
  /** Calls `ready` or `failed`, once; `failed` with an error that explains the problem. */
  dial(to: HostPort, ready: () => void, failed: DialFailed): Socket
  accept(raw: Socket, ready: (socket: Socket) => void, failed: (error: Error) => void): void
  /** The peer's credentials. To be called once: Node.js returns a certificate only once. */
  credentials(socket: Socket): Credentials
  /** See `Transport.renewCertificates`; only with certificates. */
  renew?(certificates: PeerCertificates): void
}

export interface Credentials {
  /** Why its certificate is not sufficient, as text to follow a colon; undefined when it is. */
  readonly problem?: string | undefined
  /** The names in the certificate; undefined without certificates. */
  readonly certificateNames?: readonly string[] | undefined
}

/**
 * The key from which TLS derives all others. Bound to the cluster's name, so that two clusters with the same
 * secret do not open to each other.
 */
export function presharedKey(secret: string, clusterName: string): Buffer {
  return Buffer.from(hkdfSync('sha256', secret, SALT, clusterName, 32))
}

/** @throws `INVALID_OPTION` for a certificate or a key that cannot be used. */
export function secure(security: Security): Secured {
  switch (security.kind) {
    case 'secret':
      return withSecrets([security.secret].flat(), security.clusterName)
    case 'tls':
      return withCertificates(security)
    case 'plain':
      return plain(security.insecure)
  }
}

// ------------------------------------------------------------------------------------ a shared secret

/** A key, and the identity under which a dialler offers it. TLS carries one offer for each connection. */
interface Offer {
  readonly identity: string
  readonly psk: Buffer
}

/**
 * A listener must choose its key by the identity alone. The plain identity, which is the only one of earlier builds, stands for
 * its first secret. A tagged identity names its key, so two nodes connect if their lists have any secret in common.
 * COMPAT(wire, e996b295)
 */
function withSecrets(secrets: readonly string[], clusterName: string): Secured {
  const keys = secrets.map((secret) => presharedKey(secret, clusterName))
  const untagged = keys.map((psk): Offer => ({ psk, identity: `concord/1 ${clusterName}` }))
  const tagged = keys.map((psk): Offer => ({ psk, identity: `${TAGGED} ${tagOf(psk)}` }))
  // Begin with what usually works: a node with one secret may run beside earlier builds, which log a tagged offer as an
  // error. COMPAT(wire, e996b295)
  const offers = keys.length === 1 ? [...untagged, ...tagged] : [...tagged, ...untagged]
  const common = { ...ONLY_13, ciphers: PSK_SUITE }
  /** Connections whose failure is an ordinary step of a rotation. If all offers fail, the dialler reports that. */
  const mayBeRepeated = new WeakSet<Socket>()
  const server = tls.createServer({
    ...common,
    pskCallback: (socket, offered) => {
      const psk = offers.find(({ identity }) => identity === offered)?.psk
      if (psk === undefined ? offered.startsWith(TAGGED) : keys.length > 1) mayBeRepeated.add(socket)
      return psk ?? null
    },
  })
  const dial: Secured['dial'] = (to, ready, failed) => {
    /** @param refusal of an untagged offer, which tells another secret from another cluster. */
    const offer = (at: number, refusal?: Error): Socket => {
      const options = {
        ...to,
        ...common,
        pskCallback: () => offers[at]!,
        checkServerIdentity: refuseCertificate,
      }
      return dialTls(options, ready, (error) => {
        if (!KEY_REFUSED.test(error.code ?? '')) return failed(explainedWithSecret(error))
        const known = untagged.includes(offers[at]!) ? error : refusal
        failed(
          explainedWithSecret(known ?? error),
          at + 1 < offers.length ? () => offer(at + 1, known) : undefined,
        )
      })
    }
    return offer(0)
  }
  const accept = acceptorOf(server, (error, socket) =>
    mayBeRepeated.has(socket) ? undefined : explainedWithSecret(error),
  )
  return { checksums: false, dial, accept, credentials: () => ({}) }
}

const tagOf = (psk: Buffer): string => Buffer.from(hkdfSync('sha256', psk, SALT, 'tag', 8)).toString('hex')

/** Only called when the peer has sent a certificate, instead of proving that it has the key. */
const refuseCertificate = (): Error =>
  new Error('it presented a certificate instead of proving that it knows cluster.secret')

/** Bun and Deno ignore `pskCallback`, and their handshake fails as if the secrets differed. */
function explainedWithSecret(error: NodeJS.ErrnoException): Error {
  const { bun, deno } = process.versions
  if ((bun ?? deno) === undefined || !`${error.code} ${error.message}`.includes('SSL'))
    return explained(error)
  const [runtime, instead] = bun === undefined ? ['Deno', ''] : ['Bun', 'use cluster.tls, or ']
  const text = `${runtime} has no TLS with pre-shared keys, which cluster.secret needs: ${instead}run the members on Node.js`
  return Object.assign(new Error(text, { cause: error }), { code: error.code })
}

// --------------------------------------------------------------------------------------- certificates

function withCertificates({ cert, key, ca }: Extract<Security, { kind: 'tls' }>): Secured {
  let own = { ...ONLY_13, cert, key, ca }
  // An unauthorized peer gets a refusal (`credentials`), before this node sends anything about itself.
  const server = usable(() => tls.createServer({ ...own, requestCert: true, rejectUnauthorized: false }))
  return {
    ownNames: namesOf(new X509Certificate(cert)),
    checksums: false,
    dial: (to, ready, failed) =>
      dialTls({ ...to, ...own, checkServerIdentity: () => undefined }, ready, (error) =>
        failed(explained(error)),
      ),
    accept: acceptorOf(server, explained),
    renew: (renewed) => {
      server.setSecureContext({ ...own, ...renewed })
      own = { ...own, ...renewed }
    },
    credentials: (socket) => credentialsOf(socket as tls.TLSSocket),
  }
}

function usable(create: () => tls.Server): tls.Server {
  try {
    return create()
  } catch (cause) {
    const why = (cause as Error).message
    throw new ConcordError('INVALID_OPTION', `cluster.tls: certificate or key cannot be used: ${why}`, {
      cause,
      details: { field: 'cluster.tls' },
    })
  }
}

function credentialsOf(socket: tls.TLSSocket): Credentials {
  const certificate = socket.getPeerX509Certificate()
  return { problem: problemWith(socket, certificate), certificateNames: namesOf(certificate) }
}

function problemWith(socket: tls.TLSSocket, certificate: X509Certificate | undefined): string | undefined {
  if (certificate === undefined) return 'none was shown'
  if (!socket.authorized) {
    return `not signed by cluster.tls.ca of that node, or not valid (${String(socket.authorizationError)})`
  }
  // No list of purposes: good for all. TLS itself has checked the one that this connection needs.
  const purposes = certificate.keyUsage as readonly string[] | undefined
  if (purposes === undefined || [SERVER_AUTH, CLIENT_AUTH].every((each) => purposes.includes(each))) {
    return undefined
  }
  // Deno returns the names of the basic usages instead.
  if (!purposes.every((each) => /^\d/.test(each)))
    return 'its runtime cannot read the purposes of a certificate: run the members on Node.js'
  return 'not a peer certificate: it must allow both server and client authentication'
}

/**
 * Whether a certificate with these names belongs to that node: one of them is the node's, or begins with it
 * and a dot (`n1.concord.svc`), or is a wildcard, which its issuer has meant for all nodes.
 */
export function isForNode(names: readonly string[], node: string): boolean {
  return names.some((name) => name === node || name.startsWith(`${node}.`) || name.startsWith('*.'))
}

/** For a certificate that belongs to another node. */
export const notForNode = (names: readonly string[], node: string): string =>
  `the certificate is for ${names.join(', ')}, not for this node: expected ${node}, or a name that begins with "${node}."`

export function namesOf(certificate: X509Certificate | undefined): readonly string[] {
  if (certificate === undefined) return []
  const common = /^CN=(.+)$/m.exec(certificate.subject)?.[1]
  // Names with unusual characters come quoted, and then match no node.
  const others = (certificate.subjectAltName ?? '')
    .split(', ')
    .map((name) => /^(?:DNS|IP Address):([^"]+)$/.exec(name)?.[1])
  return [common, ...others].filter((name) => name !== undefined)
}

// --------------------------------------------------------------------------------------------- both

const dialTls = (
  options: tls.ConnectionOptions,
  ready: () => void,
  failed: (error: NodeJS.ErrnoException) => void,
): Socket => tls.connect(options, ready).once('error', failed)

/** @param explain returns undefined for a failure that is not to be reported. */
function acceptorOf(
  server: tls.Server,
  explain: (error: Error, socket: Socket) => Error | undefined,
): Secured['accept'] {
  /**
   * Callbacks that wait for the TLS handshake of a socket: this server only gets sockets that are passed to
   * it.
   */
  const waiting = new Map<string, { ready(socket: Socket): void; failed(error: Error): void }>()
  const take = (socket: Socket) => {
    const key = keyOf(socket)
    const waits = waiting.get(key)
    waiting.delete(key)
    return waits
  }
  server.on('secureConnection', (socket) => take(socket)?.ready(socket))
  server.on('tlsClientError', (error, socket) => {
    const [waits, problem] = [take(socket), explain(error, socket)]
    if (problem !== undefined) waits?.failed(problem)
  })
  return (raw, ready, failed) => {
    const key = keyOf(raw)
    waiting.set(key, { ready, failed })
    raw.once('close', () => waiting.delete(key))
    server.emit('connection', raw)
  }
}

const keyOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`

/** What the error codes of OpenSSL mean here, for the side that gets them. */
const MEANINGS: readonly (readonly [RegExp, string])[] = [
  [/BINDER_DOES_NOT_VERIFY/, 'its cluster.secret is different'],
  [
    /NO_SUITABLE_SIGNATURE|NO_SHARED_CIPHER/,
    'it knows no cluster.secret of this cluster: another name, or certificates',
  ],
  [
    /ALERT_DECRYPT_ERROR|ALERT_ILLEGAL_PARAMETER/,
    'it refuses the cluster.secret of this node: its own is different',
  ],
  [/ALERT_HANDSHAKE_FAILURE/, 'it does not share the secret and name of this cluster'],
  [
    /WRONG_VERSION_NUMBER|HTTP_REQUEST|PACKET_LENGTH/,
    'it does not speak TLS: it has neither cluster.secret nor cluster.tls',
  ],
  [
    /ALERT_(?:UNKNOWN_CA|BAD_CERTIFICATE|UNSUPPORTED_CERT)|CERTIFICATE_REQUIRED/,
    'it refuses the certificate of this node',
  ],
  [
    /SELF_SIGNED|UNABLE_TO_|CERT_|PEER_DID_NOT_RETURN|INVALID_PURPOSE/,
    'this node does not trust its certificate: not signed by cluster.tls.ca, or not valid',
  ],
]

function explained(error: Error): Error {
  const code = (error as NodeJS.ErrnoException).code ?? ''
  const meaning = MEANINGS.find(([pattern]) => pattern.test(code))?.[1]
  return meaning === undefined
    ? error
    : Object.assign(new Error(`${meaning} (${code})`, { cause: error }), { code })
}

// -------------------------------------------------------------------------------------------- nothing

function plain(insecure: boolean): Secured {
  const isAllowed = (socket: Socket) => insecure || isLoopback(socket.remoteAddress ?? '')
  const beyond = () =>
    new Error('it is not a loopback address; set cluster.secret, cluster.tls or insecure: true')
  return {
    checksums: true,
    dial: (to, ready, failed) => {
      const socket = connectPlain(to, () => {
        if (isAllowed(socket)) return ready()
        failed(beyond())
        socket.destroy()
      })
      return socket.once('error', failed)
    },
    accept: (raw, ready, failed) => {
      if (isAllowed(raw)) return ready(raw)
      failed(beyond())
      raw.destroy()
    },
    credentials: () => ({}),
  }
}
