/** The dates of a certificate, of the peers or of HTTP, and their row in `concord doctor`. */

const DAY_MS = 86_400_000
const MIN_DAYS = 30

export interface CertificateDates {
  /** When the certificate expires, in ms since 1970. */
  readonly endsAtMs: number
  /** Why the certificate is not valid now; undefined if it is. */
  readonly notNow: string | undefined
}

type Row = Record<'check' | 'found' | 'expected' | 'next', string> & { result: 'ok' | 'warning' | 'failed' }

export function checkCertificateDates(
  file: string,
  { endsAtMs, notNow }: CertificateDates,
  nowMs: number,
): Row {
  const days = Math.floor((endsAtMs - nowMs) / DAY_MS)
  const whileValid = days < MIN_DAYS ? 'warning' : 'ok'
  return {
    check: 'certificate',
    result: notNow === undefined ? whileValid : 'failed',
    found: notNow ?? `ends on ${new Date(endsAtMs).toISOString().slice(0, 10)}, in ${days} days`,
    expected: `${MIN_DAYS} days or more until it expires`,
    next: `put a new certificate into ${file}; a running node reads it within seconds`,
  }
}
