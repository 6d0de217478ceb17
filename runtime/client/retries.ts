/**
 * Decides whether a failed request is sent again, and when. failover.ts makes the attempts.
 *
 * A request is repeated only if a later attempt may find a working node. That is so in three cases: the client has
 * several endpoints, its node gets a successor at the same address (`awaitsTakeover`), or it waits for its node to come
 * back (`isLazy`).
 *
 * Repeating must also be safe. It is safe if the failed attempt certainly had no effect, which the error tells by its
 * `outcome`. If the outcome is `unknown`, only a read or a write with a request id is repeated. The cluster remembers
 * request ids, and applies such a write only once (section 6.3 of the Raft thesis).
 */
import { codesOf, fromReadyNode, isNodeFine } from '../../engine/helpers/temporary-errors.ts'
import { AbortError, ConcordError } from '../../core/errors.ts'
import { isTransformRefusal } from '../../core/hooks/tap-errors.ts'
import { restoredBetween } from './cluster-binding.ts'
import type { ClientRequest, Link, Links } from './request.ts'
import type { SendOrder, SendPlace } from './send-order.ts'

/** The pause after all endpoints have failed. */
export const PAUSE_MS = 100
/**
 * How long a request with `isLong` is repeated while nodes refuse it although they are ready. Such a refusal comes from
 * something that the operation needs, such as a member that is down. The caller should not wait a day to learn of it.
 */
const REFUSED_MS = 5000
/**
 * The errors which say that this node cannot serve calls at present, while another node may. After one of them, the
 * client normally leaves the connection. `UNSUPPORTED` is included, because another node may have another version or
 * config.
 *
 * `NOT_LEADER` is left out and goes to the caller, because a node itself forwards to the leader whatever can be
 * forwarded. `CANNOT_CONNECT` is left out because it is temporary only if the error says so: see `#mayRetry`.
 */
export const UNAVAILABLE = codesOf(['noLeader', 'nodeUnavailable'], {
  except: ['NOT_LEADER', 'CANNOT_CONNECT'],
  also: ['UNSUPPORTED'],
})
/**
 * The errors which say that the call was lost on its way, or that its node stopped or the leader changed in the middle
 * of it. `TIMEOUT` is not among them, because it leaves no time to send the call again.
 */
export const LOST = codesOf(['connectionLost'], { also: ['STOPPED'] })

export interface FailoverLinks extends Links {
  /** Whether `link` waits until there is a node again, instead of failing. */
  readonly isLazy?: boolean | undefined
  readonly sendOrder?: SendOrder | undefined
}

/** Ends the attempts for a request that is no longer safe to repeat. Its `cause` is the error for the caller. */
class UnsafeToRepeat extends Error {}

/** The failed attempts of one request. */
export class Retries {
  readonly #links: FailoverLinks
  readonly #request: ClientRequest
  #failures = 0
  #lastError: ConcordError | undefined
  /** Whether an attempt has ended with the outcome `unknown`. */
  #isInDoubt = false
  /** The first link over which the write may have taken effect. */
  #writtenOver: Link | undefined
  /** Since when every attempt has been refused by a node that is ready. */
  #refusedSinceMs: number | undefined

  constructor(links: FailoverLinks, request: ClientRequest) {
    this.#links = links
    this.#request = request
  }

  /**
   * Records a failed attempt, leaves its link if the node is unavailable, and returns what to do next.
   *
   * @param link undefined if the attempt has failed before it had a link.
   */
  handleFailure(error: unknown, link: Link | undefined): 'giveUp' | 'retryNow' | 'retryAfterPause' {
    // A transform refusal is an `UNSUPPORTED` that must not be tried elsewhere. It means that a plugin transforms a
    // value which the store needs unchanged, for example for an index. Only a node that lacks the plugin, or does not
    // know the index yet, would accept that value.
    if (!ConcordError.is(error) || isTransformRefusal(error)) return 'giveUp'
    if (link !== undefined && UNAVAILABLE.has(error.code)) this.#links.leave(link, error)

    this.#failures++
    if (!this.#mayRetry(error)) return 'giveUp'

    const nowMs = this.#links.clock.monotonicMs()
    if (fromReadyNode.has(error)) {
      this.#refusedSinceMs ??= nowMs
      if (this.#request.isLong === true && nowMs - this.#refusedSinceMs >= REFUSED_MS) return 'giveUp'
    } else this.#refusedSinceMs = undefined

    this.#lastError = error
    if (error.outcome === 'unknown') {
      this.#isInDoubt = true
      if (this.#request.isWrite) this.#writtenOver ??= link
    }
    return this.#needsPause(error, link) ? 'retryAfterPause' : 'retryNow'
  }

  #mayRetry(error: ConcordError): boolean {
    const links = this.#links
    const request = this.#request
    const hasSuccessor = links.alternatives > 1 || links.awaitsTakeover === true || links.isLazy === true
    if (links.isClosed || !hasSuccessor || isNodeFine(error)) return false
    if (request.deadlineMs - links.clock.monotonicMs() <= PAUSE_MS) return false
    const { code, outcome, retryable } = error
    if (outcome === 'unknown') return LOST.has(code) && (!request.isWrite || request.hasRequestId === true)
    if (code === 'CANNOT_CONNECT') return retryable
    // Waiting does not cure this error, so there are at most as many attempts as endpoints.
    if (code === 'UNSUPPORTED') return this.#failures < links.alternatives
    return UNAVAILABLE.has(code) || LOST.has(code)
  }

  #needsPause(error: ConcordError, link: Link | undefined): boolean {
    const { awaitsTakeover, isLazy, alternatives } = this.#links
    // In these two cases, `links.link` itself waits for the next node.
    if (awaitsTakeover === true && error.code === 'CONNECTION_LOST') return false
    if (isLazy === true && this.#failures === 1) return false
    // Try the next endpoint at once, and pause only after each full round. If no link was obtained, `links.link` has
    // tried all endpoints already.
    return link === undefined || this.#failures % alternatives === 0
  }

  /**
   * Throws if the write may have taken effect, and `link` leads to a cluster that has since been restored from a backup.
   * The backup may contain the write, but it contains no request ids, so the write could be applied twice.
   */
  checkNotRestored(link: Link): void {
    const restored = restoredBetween(this.#writtenOver, link)
    if (restored === undefined) return
    const { message, details } = restored
    const text = `the write may have taken effect, and its requestId is no longer known: ${message}`
    const cause = new ConcordError('CONNECTION_LOST', text, { outcome: 'unknown', retryable: false, details })
    throw new UnsafeToRepeat('the cluster was restored', { cause })
  }

  /** Throws if repeating the write could overwrite a later write. The caller gets the error of the last attempt. */
  checkNotOvertaken(order: SendOrder, place: SendPlace): void {
    if (order.isOvertaken(place, this.#isInDoubt))
      throw new UnsafeToRepeat('the write was overtaken', { cause: this.#lastError })
  }

  /** Turns the error that has ended the attempts into the error of the call. */
  errorForCaller(thrown: unknown): unknown {
    const error = thrown instanceof UnsafeToRepeat ? thrown.cause : thrown
    return this.#isInDoubt ? inDoubt(error, this.#request) : error
  }
}

/**
 * Gives the final error the outcome `unknown`. The last attempt may have had no effect, but an earlier attempt may have
 * been applied, and the caller must learn that.
 */
function inDoubt(error: unknown, { signal }: ClientRequest): unknown {
  if (error instanceof AbortError) return new AbortError(signal?.reason, 'unknown')
  if (!ConcordError.is(error) || error.outcome === 'unknown') return error
  const { code, message, details, cause } = error
  const text = `${message}; an earlier attempt of this call may have taken effect`
  return new ConcordError(code, text, { outcome: 'unknown', retryable: true, details, cause })
}
