/** Renews the key of a lock or a run, and never a later key of the same name. */
import type { CallOptions, Entry, Guard, Store } from '../../engine/plugin.ts'

/**
 * Sets the TTL again, in seconds. Returns false, and changes nothing, if the key is gone or has been created again.
 *
 * @param cachedEntry an entry of the key with that `createRevision`, which saves a read. It may be outdated.
 */
export async function renewKey(
  store: Store,
  { key, createRevision }: Guard,
  ttl: number,
  options?: CallOptions,
  cachedEntry?: Entry,
): Promise<boolean> {
  let entry: Entry | undefined =
    cachedEntry ?? (await store.getEntry(key, { ...options, consistency: 'strong' }))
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
