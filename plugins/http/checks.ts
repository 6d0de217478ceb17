/** The check of `concord doctor`: the certificate of the server. */
import { X509Certificate } from 'node:crypto'
import { checkCertificateDates } from '../../core/base/certificate-dates.ts'
import type { CheckResult, ChecksCall } from '../../core/plugin.ts'
import type { HttpConfig } from './options.ts'
import { readTls } from './server/tls.ts'

export async function checks({ options: { tls }, clock }: ChecksCall<HttpConfig>): Promise<CheckResult[]> {
  if (tls === undefined) return []
  try {
    const { validFrom, validTo } = new X509Certificate(readTls(tls).cert)
    const [nowMs, endsAtMs] = [clock.wallMs(), Date.parse(validTo)]
    const isValid = Date.parse(validFrom) <= nowMs && nowMs <= endsAtMs
    const notNow = isValid ? undefined : `valid only from ${validFrom} to ${validTo}`
    return [checkCertificateDates(tls.cert, { endsAtMs, notNow }, nowMs)]
  } catch (error) {
    const [expected, next] = ['a certificate and its key', 'replace the files of plugins.http.tls']
    return [{ check: 'certificate', result: 'failed', found: (error as Error).message, expected, next }]
  }
}
