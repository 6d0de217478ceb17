/**
 * Ensures that only one backup runs at a time in the whole cluster. The lock is a key with a TTL, so a killed node
 * does not block the others for long.
 */
import { ConcordError, type Context } from '../../engine/plugin.ts'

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
  const own: LockHolder = { node: node.id, sinceMs: clock.wallMs() }
  const taken = await space.txn({
    compare: [{ key: KEY, revision: 0 }],
    success: [{ op: 'put', key: KEY, value: { ...own }, ttl: TTL }],
  })
  if (!taken.succeeded) throw inUse(await space.get<LockHolder>(KEY))
  const lost = new AbortController()
  let { revision } = taken
  let timer: unknown
  let renewing = Promise.resolve()
  let isOver = false
  const renew = async (): Promise<void> => {
    const renewed = await space.txn({
      compare: [{ key: KEY, revision }],
      success: [{ op: 'touch', key: KEY, ttl: TTL }],
    })
    if (renewed.succeeded) revision = renewed.revision
    else lost.abort(new ConcordError('CONFLICT', 'another node has taken the backup lock'))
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
    await space
      .txn({ compare: [{ key: KEY, revision }], success: [{ op: 'delete', key: KEY }] })
      .catch(() => undefined) // otherwise it expires
  }
}

function inUse(holder: LockHolder | undefined): ConcordError {
  const by = holder === undefined ? '' : ` on ${holder.node}, since ${new Date(holder.sinceMs).toISOString()}`
  return new ConcordError('CONFLICT', `a backup is in progress${by}; only one can run at a time`)
}
