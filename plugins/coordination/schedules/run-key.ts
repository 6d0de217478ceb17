/** Renews the key of a run, on a node or through a client. */
import type { CallOptions, Entry, Guard, Store } from '../../../core/plugin.ts'

/**
 * Sets the TTL again, in seconds. False if the key is gone, or belongs to another run. It compares revisions: the first
 * `guard` of a cluster needs every member, and a renewal only a quorum.
 */
export async function renewRunKey(
  store: Store,
  { key, createRevision }: Guard,
  ttl: number,
  options?: CallOptions,
): Promise<boolean> {
  let entry: Entry | undefined = await store.getEntry(key, { ...options, consistency: 'strong' })
  while (entry?.createRevision === createRevision) {
    const { succeeded, results } = await store.txn(
      {
        compare: [{ key, revision: entry.revision }],
        success: [{ op: 'touch', key, ttl }],
        failure: [{ op: 'get', key }],
      },
      options,
    )
    if (succeeded) return true
    entry = (results[0] as { readonly entry?: Entry }).entry
  }
  return false
}
