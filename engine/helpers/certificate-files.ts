/**
 * Checks the files of a certificate, and loads them again when they are renewed, so that a renewal needs no restart.
 * `cluster.tls` and `plugins.http.tls` both use this. engine/ cannot import `node:fs`, so the caller does the reading.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import type { Stats } from 'node:fs'
import { ConcordError, messageOf } from '../../core/errors.ts'
import type { CertificateDates } from './certificate-dates.ts'
import type { Clock, Timer } from '../../core/base/time.ts'

const CHECK_MS = 2000
/** Begins at the start of a line, after any byte order mark. So, like OpenSSL, it skips a certificate that is commented out. */
const PEM = /^\uFEFF?-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----.*?-----END \1-----/gms

/** A certificate, its key and an authority: either their paths, or their PEM texts. */
interface Parts {
  readonly cert: string
  readonly key: string
  readonly ca?: string | undefined
}

/** @param field the option that names the file, such as `cluster.tls.key`. */
export const wrongFile = (field: string, message: string, cause?: unknown): ConcordError =>
  new ConcordError('CONFIG_INVALID', `${field}: ${message}`, { cause, details: { field } })

/**
 * Checks that each file holds what it should, and that the key belongs to the certificate, which is returned. Node.js
 * itself accepts a key of another type than the certificate's, and then fails every handshake.
 *
 * @param option the option that names the files, such as `cluster.tls`.
 * @throws `CONFIG_INVALID` - names the option, the file and what is wrong.
 */
export function checkedCertificate(option: string, files: Parts, { ca, cert, key }: Parts): X509Certificate {
  if (ca !== undefined) certificatesIn(ca, `${option}.ca`, files.ca!)
  const [certificate] = certificatesIn(cert, `${option}.cert`, files.cert)
  if (certificate!.checkPrivateKey(privateKeyIn(key, `${option}.key`, files.key))) return certificate!
  throw wrongFile(`${option}.key`, `${files.key} is not the key of the certificate in ${files.cert}`)
}

/** Returns at least one. */
function certificatesIn(text: string, field: string, file: string): X509Certificate[] {
  const pemBlocks = text.match(PEM) ?? []
  if (pemBlocks.length === 0) throw wrongFile(field, `${file} holds no certificate, expected one in PEM`)
  try {
    return pemBlocks.map((pem) => new X509Certificate(pem))
  } catch (error) {
    throw wrongFile(field, `${file} holds a certificate that cannot be read: ${messageOf(error)}`, error)
  }
}

function privateKeyIn(text: string, field: string, file: string): KeyObject {
  try {
    return createPrivateKey(text)
  } catch (error) {
    const reason = /ENCRYPTED/.test(text)
      ? 'it needs a passphrase, which Concord does not take'
      : messageOf(error)
    throw wrongFile(field, `${file} holds no private key that can be used: ${reason}`, error)
  }
}

interface Renewal<Loaded> {
  readonly clock: Clock
  readonly files: Parts
  readonly stat: (file: string) => Promise<Stats>
  /** Reads and checks the files. Throws if they cannot be used. */
  read(isRenewal: boolean): Loaded | Promise<Loaded>
  /** Called with the present files, and then with each renewal. */
  use(loaded: Loaded, isRenewal: boolean): void
  /** Called once for each problem. The previous files stay in use. */
  refused(problem: string): void
}

/**
 * Loads the files now, and again whenever they have changed. A renewal is refused while its `notNow` says why the
 * certificate is not valid at this time. Resolves with the function that ends the checks.
 *
 * @throws what `read` throws for the present files.
 */
export async function followCertificates<Loaded extends CertificateDates>(
  renewal: Renewal<Loaded>,
): Promise<() => void> {
  const { clock } = renewal
  let lastStamp = await stampOf(renewal)
  renewal.use(await renewal.read(false), false)
  let reported: string | undefined
  let isStopped = false
  // Refused files are read again at each check: a certificate may become valid, or readable, without a change.
  const renewIfChanged = async (): Promise<void> => {
    const stamp = await stampOf(renewal)
    if (stamp === lastStamp) return
    const renewed = await renewal.read(true)
    if (renewed.notNow !== undefined) throw new Error(renewed.notNow)
    if (!isStopped) renewal.use(renewed, true)
    lastStamp = stamp
  }
  const check = async (): Promise<void> => {
    const problem = await renewIfChanged().then(() => undefined, messageOf)
    if (isStopped) return
    if (problem !== undefined && problem !== reported) renewal.refused(problem)
    reported = problem
    timer = clock.after(CHECK_MS, () => void check())
  }
  let timer: Timer = clock.after(CHECK_MS, () => void check())
  return () => {
    isStopped = true
    clock.cancel(timer)
  }
}

/** Returns a text that changes when a file is written or replaced. */
async function stampOf({ files: { ca, cert, key }, stat }: Renewal<unknown>): Promise<string> {
  const paths = [ca, cert, key].filter((file) => file !== undefined)
  const stats = await Promise.all(paths.map((file) => stat(file).catch(() => undefined)))
  return stats
    .map((fileStats) => fileStats && `${fileStats.ino}.${fileStats.mtimeMs}.${fileStats.size}`)
    .join(' ')
}
