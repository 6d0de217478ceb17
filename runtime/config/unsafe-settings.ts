/** The settings of a config that can lose data or expose it. */
import type { ResolvedConfig } from './resolve.ts'
import { filesIn } from './storage.ts'

/** Sentences for `status().unsafe` and `concord doctor`. */
export function unsafeSettings(config: ResolvedConfig): string[] {
  const { storage, cluster } = config
  const fsync = filesIn(config)?.fsync ?? 'always'
  const unsafe: string[] = []
  if (storage === 'memory') unsafe.push('storage: "memory": all data is lost when the process ends')
  else if (fsync !== 'always') {
    unsafe.push(
      `storage.fsync: "${fsync}": acknowledged writes survive a crash of the process, not of the machine`,
    )
  }
  if (cluster !== undefined && cluster.secret === undefined && cluster.tls === undefined) {
    unsafe.push(
      'cluster: neither secret nor tls: connections between members are neither authenticated nor encrypted',
    )
  }
  return unsafe
}
