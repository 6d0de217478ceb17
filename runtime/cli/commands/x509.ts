/**
 * Creates the X.509 certificates for `concord tls`. Node.js can read certificates but cannot create them, so this file
 * builds their bytes itself. It covers only what a development authority and its certificates need: keys on the curve
 * P-256, and ECDSA signatures with SHA-256. The fields of a certificate are defined in RFC 5280.
 *
 * A certificate is encoded in DER (X.690). There, each value consists of a tag byte that gives its type, then its
 * length, and then its contents. For example, the integer 2 is `02 01 02`. Values nest: the contents of a sequence are
 * other values. These tags are used here:
 * - 0x01 boolean, 0x02 integer, 0x03 bit string, 0x04 byte string, 0x0c UTF-8 text, 0x17 and 0x18 time.
 * - 0x06 object identifier (OID), which is a standardized number that names an algorithm or a field.
 * - 0x30 sequence, 0x31 set.
 * - Tags from 0x80 on select a field of the enclosing structure, so their meaning depends on where they stand.
 *
 * PEM, the text form of a certificate, is its DER in base64 between a BEGIN line and an END line.
 */
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
  X509Certificate,
} from 'node:crypto'

/** A certificate and its private key, as PEM text. */
export interface Issued {
  readonly cert: string
  readonly key: string
}

export interface Validity {
  readonly fromMs: number
  readonly untilMs: number
}

/**
 * Encodes one DER value as tag, length and value. A length below 128 takes one byte. A greater length is written as
 * 0x81 followed by one byte, or as 0x82 followed by two bytes.
 */
const tlv = (tag: number, ...parts: readonly Uint8Array[]): Buffer => {
  const body = Buffer.concat(parts)
  const { length } = body
  const head = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from([tag, ...head]), body])
}
const sequence = (...parts: readonly Uint8Array[]): Buffer => tlv(0x30, ...parts)
const oid = (hex: string): Buffer => tlv(0x06, Buffer.from(hex, 'hex'))
const octets = (bytes: Uint8Array): Buffer => tlv(0x04, bytes)
/** A bit string; the last `unused` bits of its last byte are padding. */
const bits = (bytes: Uint8Array, unused = 0): Buffer => tlv(0x03, Buffer.from([unused]), bytes)
const TRUE = tlv(0x01, Buffer.from([0xff]))
/** The certificate's field for the version of X.509. It counts from 0, so version 3 is written as 2. */
const VERSION_3 = tlv(0xa0, tlv(0x02, Buffer.from([2])))
const ECDSA_SHA256 = sequence(oid('2a8648ce3d040302'))
/** The OIDs that allow a certificate to authenticate a TLS server and a TLS client. */
const SERVER_AND_CLIENT = sequence(oid('2b06010505070301'), oid('2b06010505070302'))

/**
 * The OIDs of the extensions, which are the optional fields of a certificate. In this order, RFC 5280 calls them
 * subject key identifier, key usage, subject alternative name, basic constraints, authority key identifier and extended
 * key usage.
 */
const EXTENSIONS = {
  subjectKey: '551d0e',
  keyUsage: '551d0f',
  names: '551d11',
  constraints: '551d13',
  authorityKey: '551d23',
  purposes: '551d25',
} as const

/** Encodes an extension. If it is `critical`, software that does not understand it must refuse the certificate. */
const extension = (name: keyof typeof EXTENSIONS, value: Uint8Array, critical = false): Buffer =>
  sequence(oid(EXTENSIONS[name]), ...(critical ? [TRUE] : []), octets(value))

/** Encodes the name of a subject or an issuer, with the common name (CN) as its only part. */
const commonName = (name: string): Buffer =>
  sequence(tlv(0x31, sequence(oid('550403'), tlv(0x0c, Buffer.from(name)))))

/** Encodes a time such as `20300131120000Z`. Up to 2049, the year has only two digits (RFC 5280, 4.1.2.5). */
function time(ms: number): Buffer {
  const text = new Date(ms).toISOString().replace(/\.\d+|[-:T]/g, '')
  return text < '2050' ? tlv(0x17, Buffer.from(text.slice(2))) : tlv(0x18, Buffer.from(text))
}

/** Encodes a random serial number. It must be positive and unique (RFC 5280, 4.1.2.2). */
function serial(): Buffer {
  const bytes = randomBytes(16)
  // Clear the top bit, which is the sign. Set the next bit, because DER forbids a needless leading zero byte.
  bytes[0] = (bytes[0]! & 0x7f) | 0x40
  return tlv(0x02, bytes)
}

/**
 * Returns the identifier of a public key. A certificate contains the identifier of its issuer's key, which helps a
 * verifier to find the issuer. The identifier is the SHA-1 hash of the key itself, which for P-256 is the last 65 bytes
 * of the export. SHA-1 is the usual choice here, because the hash serves for look-up and not for security.
 */
const keyId = (key: KeyObject): Buffer =>
  createHash('sha1')
    .update(key.export({ type: 'spki', format: 'der' }).subarray(-65))
    .digest()

interface Request {
  readonly name: string
  readonly publicKey: KeyObject
  readonly issuer: string
  readonly issuerKey: KeyObject
  readonly validity: Validity
  readonly extensions: readonly Uint8Array[]
}

/** Builds a certificate for `name` and `publicKey`, signs it with the private `issuerKey`, and returns it as PEM. */
function certify({ name, publicKey, issuer, issuerKey, validity, extensions }: Request): string {
  const body = sequence(
    VERSION_3,
    serial(),
    ECDSA_SHA256,
    commonName(issuer),
    sequence(time(validity.fromMs), time(validity.untilMs)),
    commonName(name),
    publicKey.export({ type: 'spki', format: 'der' }),
    tlv(
      0xa3,
      sequence(
        ...extensions,
        extension('subjectKey', octets(keyId(publicKey))),
        extension('authorityKey', sequence(tlv(0x80, keyId(createPublicKey(issuerKey))))),
      ),
    ),
  )
  const der = sequence(body, ECDSA_SHA256, bits(sign('sha256', body, issuerKey)))
  const lines = der.toString('base64').match(/.{1,64}/g)!
  return `-----BEGIN CERTIFICATE-----\n${lines.join('\n')}\n-----END CERTIFICATE-----\n`
}

const keyPair = () => generateKeyPairSync('ec', { namedCurve: 'P-256' })
const pem = (key: KeyObject): string => key.export({ type: 'pkcs8', format: 'pem' })

/** Creates a self-signed authority. It can sign the certificates of nodes, but not those of other authorities. */
export function createAuthority(name: string, validity: Validity): Issued {
  const { publicKey, privateKey } = keyPair()
  const extensions = [
    // TRUE says that this is an authority. The 0 is the number of further authorities that may stand below it.
    extension('constraints', sequence(TRUE, tlv(0x02, Buffer.from([0]))), true),
    extension('keyUsage', bits(Buffer.from([0b0000_0110]), 1), true), // may sign certificates and revocations
  ]
  const cert = certify({ name, publicKey, issuer: name, issuerKey: privateKey, validity, extensions })
  return { cert, key: pem(privateKey) }
}

/**
 * Creates a new key, and a certificate for it that is signed by `authority` and serves both servers and clients.
 *
 * @param names DNS names and IP addresses. The first one is also the certificate's common name.
 * @throws the error of Node.js when it cannot read the authority.
 */
export function issue(authority: Issued, names: readonly [string, ...string[]], validity: Validity): Issued {
  const { publicKey, privateKey } = keyPair()
  const issuer = /^CN=(.+)$/m.exec(new X509Certificate(authority.cert).subject)?.[1] ?? ''
  const extensions = [
    extension('constraints', sequence(), true), // empty: not an authority
    extension('keyUsage', bits(Buffer.from([0b1000_0000]), 7), true), // may make digital signatures
    extension('purposes', SERVER_AND_CLIENT),
    extension('names', sequence(...names.map(alternative))),
  ]
  const issuerKey = createPrivateKey(authority.key)
  const cert = certify({ name: names[0], publicKey, issuer, issuerKey, validity, extensions })
  return { cert, key: pem(privateKey) }
}

const BYTE = /^(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)$/
const isIPv4 = (text: string): boolean =>
  text.split('.').length === 4 && text.split('.').every((part) => BYTE.test(part))
const isIPv6 = (text: string): boolean => /^[\da-f:.]+$/i.test(text) && URL.canParse(`http://[${text}]`)

/** Whether the text is an IPv4 or IPv6 address without a zone. */
export const isAddress = (text: string): boolean => isIPv4(text) || isIPv6(text)

/** Encodes one subject alternative name. The tag 0x87 marks an IP address, and 0x82 marks a DNS name. */
const alternative = (name: string): Buffer =>
  isAddress(name) ? tlv(0x87, addressBytes(name)) : tlv(0x82, Buffer.from(name))

/** The 4 or 16 bytes of an address. */
function addressBytes(address: string): Buffer {
  if (isIPv4(address)) return Buffer.from(address.split('.').map(Number))
  // `URL` rewrites a dotted IPv4 part as hexadecimal groups. What remains is to fill a `::` with groups of zeros.
  const [head = '', tail] = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::')
  const groups = (part: string): string[] => (part === '' ? [] : part.split(':'))
  const [before, after] = [groups(head), groups(tail ?? '')]
  const zeros = Array.from({ length: 8 - before.length - after.length }, () => '0')
  return Buffer.from([...before, ...zeros, ...after].map((group) => group.padStart(4, '0')).join(''), 'hex')
}
