/** Reads the files of `cluster.tls` again when they change. Files that peers would refuse leave the present ones in use. */
import { stat } from 'node:fs/promises'
import { messageOf } from '../../core/errors.ts'
import type { Clock, Timer } from '../../core/ports.ts'
import { type CertificateFiles, type Certificates, readCertificates } from './certificates.ts'

const CHECK_MS = 2000

export interface RenewalParts {
  readonly clock: Clock
  readonly files: CertificateFiles
  /** The name that the certificate must have. */
  readonly node: string
  /** Called with the present files, and then with each renewal. */
  use(certificates: Certificates, isRenewal: boolean): void
  /** Called once for each problem. */
  refused(problem: string): void
}

/**
 * Resolves with the function that ends the checks.
 *
 * @throws `CONFIG_INVALID` - the present files cannot be used.
 */
export async function followCertificates(parts: RenewalParts): Promise<() => void> {
  const { clock, files, node } = parts
  let known = await stampOf(files)
  parts.use(await readCertificates(files), false)
  let reported: string | undefined
  let isStopped = false
  // Refused files are read again at each check: a certificate may become valid, or readable, without a change.
  const renewIfChanged = async (): Promise<void> => {
    const stamp = await stampOf(files)
    if (stamp === known) return
    const renewed = await readCertificates(files, node)
    if (renewed.notNow !== undefined) throw new Error(renewed.notNow)
    if (!isStopped) parts.use(renewed, true)
    known = stamp
  }
  const check = async (): Promise<void> => {
    const problem = await renewIfChanged().then(() => undefined, messageOf)
    if (isStopped) return
    if (problem !== undefined && problem !== reported) parts.refused(problem)
    reported = problem
    timer = clock.after(CHECK_MS, () => void check())
  }
  let timer: Timer = clock.after(CHECK_MS, () => void check())
  return () => {
    isStopped = true
    clock.cancel(timer)
  }
}

/** Changes when a file is written or replaced. */
async function stampOf({ ca, cert, key }: CertificateFiles): Promise<string> {
  const stats = await Promise.all([ca, cert, key].map((file) => stat(file).catch(() => undefined)))
  return stats.map((found) => found && `${found.ino}.${found.mtimeMs}.${found.size}`).join(' ')
}
