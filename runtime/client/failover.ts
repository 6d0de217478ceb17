/**
 * With several endpoints, a call that has failed at one of them is repeated at the next, within its own
 * deadline: if it certainly had no effect, or if it is safe to repeat (a read, or a write with a request id;
 * thesis, 6.3). The same holds for the successor of a shared node, and for the next connection of a lazy client. A write is not
 * repeated once a later one has overtaken it. No sockets here.
 */
import { codesOf } from '../../core/base/temporary-errors.ts'
import { AbortError, ConcordError, type Outcome } from '../../core/errors.ts'
import { isTransformRefusal } from '../../core/hooks/tap-errors.ts'
import { sleep } from '../../core/base/time.ts'
import { restoredBetween } from './cluster-binding.ts'
import type { ClientRequest, Link, Links, Reply } from './request.ts'
import type { SendOrder } from './send-order.ts'

/** The pause after all endpoints have failed. */
const PAUSE_MS = 100
/**
 * The node cannot serve calls at present; another one may, also after `UNSUPPORTED` if it has another version or config.
 * `NOT_LEADER` goes to the caller, because a node forwards to the leader whatever can be forwarded. `CANNOT_CONNECT` is
 * temporary only if the error says so: see `mayContinue`.
 */
export const UNAVAILABLE = codesOf(['noLeader', 'nodeUnavailable'], {
  except: ['NOT_LEADER', 'CANNOT_CONNECT'],
  also: ['UNSUPPORTED'],
})
/** The call was lost, also if its node stopped in the middle of it. After a `TIMEOUT` no time is left to send it again. */
export const LOST = codesOf(['connectionLost'], { also: ['STOPPED'] })

interface FailoverLinks extends Links {
  /** `link` waits until there is a node again. */
  readonly isLazy?: boolean | undefined
  readonly sendOrder?: SendOrder | undefined
}

export async function sendWithFailover(links: FailoverLinks, request: ClientRequest): Promise<Reply> {
  const order = request.isOrdered === true ? links.sendOrder : undefined
  const turn = order?.begin()
  let isUnknown = false
  let lastError: ConcordError | undefined
  /** The link over which the write may have taken effect. */
  let written: Link | undefined
  let restored: ConcordError | undefined
  try {
    for (let failures = 1; ; failures++) {
      let link: Link | undefined
      try {
        // Always after a microtask, so that a request that is aborted in the turn of its call is never sent.
        link = await links.link(request)
        while (turn !== undefined && !order!.isDue(turn, link)) {
          link = undefined
          await order!.wait(turn, request)
          link = await links.link(request)
        }
        // Do not repeat a write in a restored cluster: a backup may have the write, but has no request ids.
        restored = written && restoredBetween(written, link)
        if (restored !== undefined) break
        if (turn === undefined) return await link.send(request)
        if (lastError !== undefined && order!.isOvertaken(turn, isUnknown)) break
        order!.sent(turn, link)
        const reply = await link.send(request)
        order!.answered(turn, 'applied')
        return reply
      } catch (error) {
        if (turn?.isInFlight === true) order!.answered(turn, outcomeOf(error))
        // Only a node that lacks the plugin, or does not know the index yet, would accept a transformed value.
        if (!ConcordError.is(error) || isTransformRefusal(error)) throw error
        if (link !== undefined && UNAVAILABLE.has(error.code)) links.leave(link)
        if (!mayContinue(links, request, error, failures)) throw error
        lastError = error
        isUnknown ||= error.outcome === 'unknown'
        if (request.isWrite && error.outcome === 'unknown') written ??= link
        if (links.awaitsTakeover === true && error.code === 'CONNECTION_LOST') continue
        if (links.isLazy === true && failures === 1) continue
        // Without a link, all endpoints have been tried.
        if (link !== undefined && failures % links.alternatives !== 0) continue
        await sleep(links.clock, PAUSE_MS, { signal: request.signal, keepAlive: true })
      }
    }
    if (restored === undefined) throw lastError
  } catch (error) {
    throw isUnknown ? inDoubt(error, request) : error
  } finally {
    if (turn !== undefined) order!.end(turn)
  }
  const text = `the write may have taken effect, and its requestId is no longer known: ${restored.message}`
  throw new ConcordError('CONNECTION_LOST', text, {
    outcome: 'unknown',
    retryable: false,
    details: restored.details,
  })
}

function mayContinue(
  links: FailoverLinks,
  request: ClientRequest,
  error: ConcordError,
  failures: number,
): boolean {
  const hasSuccessor = links.alternatives > 1 || links.awaitsTakeover === true || links.isLazy === true
  if (links.isClosed || !hasSuccessor) return false
  if (request.deadlineMs - links.clock.monotonicMs() <= PAUSE_MS) return false
  const { code, outcome, retryable } = error
  if (outcome === 'unknown') return LOST.has(code) && (!request.isWrite || request.hasRequestId === true)
  if (code === 'CANNOT_CONNECT') return retryable
  // Not temporary: each endpoint is tried once.
  if (code === 'UNSUPPORTED') return failures < links.alternatives
  return UNAVAILABLE.has(code) || LOST.has(code)
}

const outcomeOf = (error: unknown): Outcome =>
  ConcordError.is(error) || error instanceof AbortError ? error.outcome : 'unknown'

/** The last attempt had no effect, but an earlier one may have had. */
function inDoubt(error: unknown, { signal }: ClientRequest): unknown {
  if (error instanceof AbortError) return new AbortError(signal?.reason, 'unknown')
  if (!ConcordError.is(error) || error.outcome === 'unknown') return error
  const { code, message, details, cause } = error
  const text = `${message}; an earlier attempt of this call may have taken effect`
  return new ConcordError(code, text, { outcome: 'unknown', retryable: true, details, cause })
}
