/** The check of `concord doctor`: the certificate of the server. */
import { checkCertificateDates } from '../../engine/helpers/certificate-dates.ts'
import type { CheckResult, ChecksCall } from '../../engine/plugin.ts'
import type { HttpConfig } from './options.ts'
import { readTls } from './server/tls.ts'

export async function checks({ options: { tls }, clock }: ChecksCall<HttpConfig>): Promise<CheckResult[]> {
  if (tls === undefined) return []
  try {
    return [checkCertificateDates(tls.cert, readTls(tls, clock), clock.wallMs())]
  } catch (error) {
    const [expected, next] = ['a certificate and its key', 'replace the files of plugins.http.tls']
    return [{ check: 'certificate', result: 'failed', found: (error as Error).message, expected, next }]
  }
}
