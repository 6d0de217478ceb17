/**
 * Ensures that only one backup runs at a time in the whole cluster. The lock is a key with a TTL, so a killed node
 * does not block the others for long.
 */
import { ConcordError, type Context, type TxnOperation } from '../../engine/plugin.ts'

/** Members of other versions use the same key. */
const KEY = 'turn'
/** In seconds. */
const TTL = 30
const RENEW_MS = 10_000

interface LockHolder {
  readonly node: string
  /** In ms since 1970 UTC. */
  readonly sinceMs: number
}

/** @throws `CONFLICT` - another run is in progress on the node that the error names. */
export async function withBackupLock<T>(
  { space, node, clock }: Pick<Context, 'space' | 'node' | 'clock'>,
  signal: AbortSignal,
  run: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const holder: LockHolder = { node: node.id, sinceMs: clock.wallMs() }
  const take: TxnOperation = { op: 'put', key: KEY, value: { ...holder }, ttl: TTL }
  const taken = await space.txn({ compare: [{ key: KEY, revision: 0 }], success: [take] })
  if (!taken.succeeded) throw inUse(await space.get<LockHolder>(KEY))
  const lost = new AbortController()
  let { revision } = taken
  let timer: unknown
  let renewing = Promise.resolve()
  let isOver = false
  /** Applies the operation if the lock still has `revision`, and returns whether it had. */
  const change = async (operation: TxnOperation): Promise<boolean> => {
    const result = await space.txn({ compare: [{ key: KEY, revision }], success: [operation] })
    if (result.succeeded) revision = result.revision
    return result.succeeded
  }
  /**
   * Reads the lock after a failed `change`, and updates `revision` unless another run holds the lock. The revision also
   * changes if a renewal is committed after its timeout, or if the lock expires while the cluster is slow.
   */
  const isOursOrFree = async (): Promise<boolean> => {
    const entry = await space.getEntry<LockHolder>(KEY)
    if (entry !== undefined && !isSameHolder(entry.value, holder)) return false
    revision = entry?.revision ?? 0
    return true
  }
  const renew = async (): Promise<void> => {
    if (revision > 0 && (await change({ op: 'touch', key: KEY, ttl: TTL }))) return
    if (await isOursOrFree()) await change(take)
    else lost.abort(new ConcordError('CONFLICT', 'another node has taken the backup lock'))
  }
  const release = async (): Promise<void> => {
    if (await change({ op: 'delete', key: KEY })) return
    if (await isOursOrFree()) await change({ op: 'delete', key: KEY })
  }
  const wait = (): void => {
    if (isOver) return
    timer = clock.after(RENEW_MS, () => {
      // Without a leader the next renewal is soon enough: two runs at the same time would only be slower.
      renewing = renew().catch(() => undefined)
      void renewing.then(wait)
    })
  }
  wait()
  try {
    return await run(AbortSignal.any([signal, lost.signal]))
  } finally {
    isOver = true
    clock.cancel(timer)
    // A renewal changes the revision that the deletion expects.
    await renewing
    await release().catch(() => undefined) // otherwise it expires
  }
}

const isSameHolder = (a: LockHolder, b: LockHolder): boolean => a.node === b.node && a.sinceMs === b.sinceMs

function inUse(holder: LockHolder | undefined): ConcordError {
  const by = holder === undefined ? '' : ` on ${holder.node}, since ${new Date(holder.sinceMs).toISOString()}`
  return new ConcordError('CONFLICT', `a backup is in progress${by}; only one can run at a time`)
}
