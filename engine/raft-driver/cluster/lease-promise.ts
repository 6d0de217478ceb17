/**
 * A voter's promise outlives its process: for the length of a lease it grants no votes, whatever its config
 * says after a restart. The directory records the longest promised lease before the promise is made, and
 * drops it when it has certainly expired.
 */
import type { Clock, IdentityStore } from '../../ports.ts'

/** The longest lease that this node may have promised before, or may from now on; durable when it resolves. */
export async function rememberPromise(identity: IdentityStore, leaseMs: number): Promise<number> {
  const promisedMs = Math.max(leaseMs, identity.promisedMs ?? leaseMs)
  if (promisedMs !== identity.promisedMs) await identity.update({ promisedMs })
  return promisedMs
}

/**
 * When the time of all earlier promises has passed, only those of this run count. A node that has stopped by
 * then writes nothing: its directory may belong to the next run.
 *
 * @param failed ends the node when the disk refuses the write.
 */
export function forgetPromise(
  { clock, identity }: { readonly clock: Clock; readonly identity: IdentityStore },
  waits: { readonly promisedMs: number; readonly leaseMs: number; readonly driftMs: number },
  isStopped: () => boolean,
  failed: (error: Error) => void,
): void {
  const { promisedMs, leaseMs, driftMs } = waits
  if (promisedMs === leaseMs) return
  clock.after(promisedMs + driftMs, () => {
    if (!isStopped()) identity.update({ promisedMs: leaseMs }, { mayDefer: true }).catch(failed)
  })
}
