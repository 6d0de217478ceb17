/** `db.lock`. */
import { keepAlive } from '../../../core/base/keep-alive.ts'
import { invalidArgument, type MethodContext } from '../../../core/plugin.ts'
import { acquire } from './acquire.ts'
import type { Claim } from './claim.ts'
import { KEY_GONE, lockLost } from './errors.ts'
import { checkLockOptions, lockRequest } from './input.ts'
import { warnOfLongWait } from './long-waits.ts'
import type { HeldLock, Lock, LockOptions } from './types.ts'

type Section = (lock: HeldLock) => unknown

export async function lock(
  ctx: MethodContext,
  name: string,
  second?: LockOptions | Section,
  third?: Section,
): Promise<unknown> {
  const isShort = typeof second === 'function'
  if (isShort && third !== undefined) {
    const expected = 'the function: the options come before it, as in lock(name, options, fn)'
    throw invalidArgument('the last argument', third, expected, { prefix: 'lock' })
  }
  const [options = {}, run] = isShort ? [undefined, second] : [second, third]
  checkLockOptions(options, 'lock')
  if (run !== undefined && typeof run !== 'function') {
    throw invalidArgument('the last argument', run, 'a function', { prefix: 'lock' })
  }
  const request = lockRequest('lock', name, options)
  const claim = await acquire(ctx, Object.assign(request, { onWait: () => warnOfLongWait(ctx, request) }))
  if (run === undefined) return handleOf(claim)
  const allowExit = keepAlive(ctx.clock)
  const ended = Promise.withResolvers<void>()
  claim.work = ended.promise
  // A function that never ends must not keep the process alive after `close()`.
  claim.onClosing = allowExit
  let result: unknown
  try {
    result = await run(claim.lock)
    if (claim.loss !== undefined) throw claim.loss
  } finally {
    ended.resolve()
    await release(claim)
    allowExit()
  }
  if (claim.wasRemoved) throw lockLost(name, KEY_GONE)
  return result
}

/** The caller does not wait for the release of a lost lock: the cluster may be unreachable. */
export async function release(claim: Claim): Promise<void> {
  const isLost = claim.loss !== undefined
  const releasing = claim.release()
  if (!isLost) await releasing
}

function handleOf(claim: Claim): Lock {
  const dispose = (): Promise<void> => release(claim)
  return { ...claim.lock, release: dispose, [Symbol.asyncDispose]: dispose }
}
