/**
 * `concord tls` creates certificates for development, so that a user can try TLS without another tool. They serve for
 * the connections between the nodes of a cluster (peers), and for HTTP.
 *
 * `tls init` creates a certificate authority, as the files `ca.pem` and `ca.key`. `tls issue n1` then creates `n1.pem`
 * and `n1.key` in the same directory, and signs the certificate with that authority. A private key is readable by its
 * owner only, and no file is overwritten without confirmation. x509.ts builds the certificates themselves.
 */
import { X509Certificate } from 'node:crypto'
import fs from 'node:fs'
import { readFile, stat } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { inShell } from '../../../core/base/hints.ts'
import { NAME_PATTERN } from '../../../engine/helpers/address.ts'
import { makeDurableDirectory } from '../../../engine/helpers/durable-files.ts'
import { messageOf } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { replaceFiles } from '../../system/replace-file.ts'
import { type Cli, directoryIn, whole } from '../cli.ts'
import { CliError, COMMAND, invalidValue } from '../failure.ts'
import { createAuthority, isAddress, issue as sign, type Issued, type Validity } from './x509.ts'

interface Flags {
  readonly dir: string
  readonly days: string
  /** Subject alternative names: further DNS names or IP addresses for which the certificate is valid. */
  readonly san?: readonly string[]
}

const DAY_MS = 86_400_000
/** A certificate's validity begins this long before now, because the clocks of other machines may be behind. */
const EARLIER_MS = 3_600_000
const MAX_DAYS = 36_500
/** The base name of the authority's two files. A node cannot have this name, because its files would replace them. */
const AUTHORITY = 'ca'
const NODE_NAME = new RegExp(NAME_PATTERN)
const DNS_NAME = /^(?:\*\.)?[A-Za-z0-9_](?:[A-Za-z0-9._-]{0,251}[A-Za-z0-9_])?$/

export async function init(cli: Cli, flags: Flags): Promise<void> {
  const validity = validityOf(flags.days)
  directoryIn(flags.dir, '--dir')
  const files = filesOf(flags.dir, AUTHORITY)
  await mayWrite(cli, files, 'the certificates that it signed are not valid with a new authority')
  await write(files, createAuthority('Concord development CA', validity))
  printIssued(cli, files, validity)
  const at = flags.dir === 'tls' ? '' : ` --dir ${inShell(flags.dir)}`
  cli.hint(`A certificate for a node: ${COMMAND} tls issue n1${at} --san localhost --san 127.0.0.1`)
}

export async function issue(cli: Cli, name: string, flags: Flags): Promise<void> {
  if (!NODE_NAME.test(name) || name === AUTHORITY) {
    const expected =
      'a letter or digit, then up to 62 letters, digits, dots, dashes and underscores; not "ca"'
    throw invalidValue('NAME', name, `the name of a node: ${expected}`)
  }
  const names = [name, ...(flags.san ?? [])] as const
  for (const san of names.slice(1)) {
    if (isAddress(san) || DNS_NAME.test(san)) continue
    throw invalidValue('--san', san, 'a DNS name or an address')
  }
  directoryIn(flags.dir, '--dir')
  const authority = await authorityIn(flags.dir)
  const { issued, untilMs } = signedBy(authority, names, validityOf(flags.days), flags.dir)
  const files = filesOf(flags.dir, name)
  await mayWrite(cli, files, 'its certificate and its key would be replaced')
  await write(files, issued)
  printIssued(cli, files, { untilMs })
  const at = (file: string): string => JSON.stringify(relative(process.cwd(), file))
  const { cert, key } = files
  const ca = filesOf(flags.dir, AUTHORITY).cert
  cli.hint(`In a config, for peers: cluster: { tls: { ca: ${at(ca)}, cert: ${at(cert)}, key: ${at(key)} } }`)
  cli.hint(`         and for HTTP: plugins: { http: { tls: { cert: ${at(cert)}, key: ${at(key)} } } }`)
}

/**
 * Issues a certificate, and verifies it against the authority, as the other nodes will. This can fail if the user has
 * put an authority from another tool into the directory. Most of those need more than x509.ts supports, which is an
 * issuer that has only a common name, and an ECDSA signature.
 *
 * @throws `USAGE` - the authority is unreadable or has expired, or the certificate does not verify.
 */
function signedBy(
  authority: Issued,
  names: readonly [string, ...string[]],
  validity: Validity,
  dir: string,
): { readonly issued: Issued; readonly untilMs: number } {
  try {
    const ca = new X509Certificate(authority.cert)
    // End the certificate no later than the authority, because peers refuse it once the authority has expired.
    const untilMs = Math.min(validity.untilMs, Date.parse(ca.validTo))
    if (untilMs <= systemPorts.clock.wallMs()) throw new Error('it has expired')
    const issued = sign(authority, names, { fromMs: validity.fromMs, untilMs })
    const cert = new X509Certificate(issued.cert)
    if (cert.checkIssued(ca) && cert.verify(ca.publicKey)) return { issued, untilMs }
    throw new Error('the certificate would not verify')
  } catch (error) {
    throw new CliError(
      'USAGE',
      `the authority in ${dir} cannot be used: ${messageOf(error)}. Expected a valid ca.pem and its ca.key from \`tls init\``,
      `the tool that made the authority, or ${COMMAND} tls init with another --dir`,
    )
  }
}

/** Returns the paths of a certificate and its key. Here the fields of `Issued` hold paths, and not PEM text. */
const filesOf = (dir: string, name: string): Issued => ({
  cert: join(dir, `${name}.pem`),
  key: join(dir, `${name}.key`),
})

function validityOf(text: string): Validity {
  const days = whole('--days', text)
  if (days < 1 || days > MAX_DAYS) {
    throw new CliError('USAGE', `--days: found ${days}, expected 1 to ${MAX_DAYS}`)
  }
  const now = systemPorts.clock.wallMs()
  return { fromMs: now - EARLIER_MS, untilMs: now + days * DAY_MS }
}

async function authorityIn(dir: string): Promise<Issued> {
  const files = filesOf(dir, AUTHORITY)
  try {
    return { cert: await readFile(files.cert, 'utf8'), key: await readFile(files.key, 'utf8') }
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code
    throw new CliError(
      'NOT_FOUND',
      `no authority in ${dir} (${code})`,
      `${COMMAND} tls init --dir ${inShell(dir)}`,
    )
  }
}

/** Asks for confirmation if either file exists, and rejects without it. `loss` tells the user what is at stake. */
async function mayWrite(cli: Cli, files: Issued, loss: string): Promise<void> {
  for (const file of [files.cert, files.key]) {
    const existing = await stat(file).catch(() => undefined)
    if (existing !== undefined) return cli.confirm(`${file} exists already, and ${loss}. Overwrite?`)
  }
}

/** Writes both files. Existing files are kept until the new ones are on disk. Other users can never read the key. */
async function write(files: Issued, issued: Issued): Promise<void> {
  await makeDurableDirectory(dirname(files.key), fs)
  await replaceFiles([
    { path: files.key, text: issued.key, mode: 0o600 },
    { path: files.cert, text: issued.cert, mode: 0o644 },
  ])
}

function printIssued(cli: Cli, { cert, key }: Issued, { untilMs }: Pick<Validity, 'untilMs'>): void {
  const until = new Date(untilMs).toISOString()
  cli.show({ cert, key, until }, () => `wrote ${cert} and ${key}, valid until ${until.slice(0, 10)}`)
}
