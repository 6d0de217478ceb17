import type { ResolvedConfig } from '../../runtime/config/index.ts'

/** The fields that a resolved config would have if a user could set these options, which may be below the schema's minimum. */
export function withSnapshotOptions(
  { sources }: ResolvedConfig,
  snapshot: ResolvedConfig['snapshot'],
): Pick<ResolvedConfig, 'snapshot' | 'sources'> {
  return { snapshot, sources: new Map(sources).set('snapshot.logBytes', 'config') }
}
