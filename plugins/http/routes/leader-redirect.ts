/**
 * Redirects to the leader. With `forward=never` a follower does not forward the call, but responds with the URL of
 * the leader, to which the client repeats the request. Members learn each other's URLs from their status reports.
 */
import { ConcordError, type Context, type RouteCall } from '../../../engine/plugin.ts'
import { HttpError } from '../problem.ts'

/** Whether the call needs the leader, and must not be forwarded to it. */
export const isForLeader = ({ query }: Pick<RouteCall, 'query'>): boolean =>
  query['forward'] === 'never' && query['consistency'] !== 'eventual'

export class LeaderRedirect {
  readonly #store: Context['store']
  /** The leader's URL in this term: after a restart the node can lead only in a later term. */
  #known: { readonly term: number; readonly url: string } | undefined

  constructor(store: Context['store']) {
    this.#store = store
  }

  /**
   * Resolves if this node is the leader, or is on PostgreSQL, where no node forwards calls.
   *
   * @param path of the request, with its query.
   * @throws HttpError `NOT_LEADER` - 307, with `Location`. `NOT_LEADER`, `NO_LEADER` - 503: the leader or its URL is
   *   not known.
   */
  async redirectUnlessLeader(path: string): Promise<void> {
    const { role, term, leader, members, storage } = await this.#store.status()
    if (role === 'leader' || storage.kind === 'postgres') return
    const name = members.find(({ id }) => id === leader)?.name
    if (leader === null || name === undefined) throw new ConcordError('NO_LEADER', 'no leader is known')
    const url = this.#known?.term === term ? this.#known.url : await this.#fetchLeaderUrl(leader, term)
    const details = { leader: name }
    if (url === undefined) {
      const text = `${name} is the leader, and the URL of its HTTP API is not known: set plugins.http.advertise on that node`
      throw new ConcordError('NOT_LEADER', text, { details })
    }
    const headers = { location: url + path }
    throw new HttpError('NOT_LEADER', `${name} is the leader: send the request to ${url}`, {
      details,
      headers,
    })
  }

  async #fetchLeaderUrl(leader: string, term: number): Promise<string | undefined> {
    const member = (await this.#store.cluster.status()).find(({ id }) => id === leader)
    const url = member && reachableAt(member.state?.urls?.['http'], member.address)
    if (url !== undefined) this.#known = { term, url }
    return url
  }
}

/**
 * The URL of a member for clients on other machines. If the member listens on all of its addresses, the host is that
 * of its peer address. If it listens only on loopback, other machines cannot reach it.
 *
 * @param reported the URL that the member reported. It may have another version, so only a valid URL is used in a header.
 * @param peerAddress of the member, `host:port`.
 */
export function reachableAt(reported: string | undefined, peerAddress: string): string | undefined {
  if (reported === undefined || !URL.canParse(reported)) return undefined
  const url = new URL(reported)
  if (!/^https?:$/.test(url.protocol)) return undefined
  const peerHost = peerAddress.slice(0, peerAddress.lastIndexOf(':'))
  if (isWildcard(url.hostname)) url.hostname = peerHost
  if (isLoopback(url.hostname) && !isLoopback(peerHost)) return undefined
  return url.origin + url.pathname.replace(/\/+$/, '')
}

const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '[::]'

/** Accepts IPv6 with and without brackets. */
export const isLoopback = (host: string): boolean =>
  host === 'localhost' || /^\[?::1\]?$/.test(host) || /^\[?(::ffff:)?127\./.test(host)
