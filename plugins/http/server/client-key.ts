/**
 * Identifies a client for the limits per client: by the id of its token if this node knows the token, otherwise by
 * the network of its address. An invented token therefore does not count as another client.
 */
import type { RouteCall } from '../../../engine/plugin.ts'
import { tokenOf } from '../routes/route-call.ts'

/** The id of the token with this text, from this node's current state; undefined: no such token exists. */
export type TokenIdOf = (token: string) => string | undefined

export type ClientKey = (request: {
  readonly headers: RouteCall['headers']
  /** Undefined if the socket has no address, or is closed. */
  readonly ip: string | undefined
}) => string

/** @param idOf undefined: the plugin `auth` is off. */
export function clientKeyBy(idOf: TokenIdOf | undefined): ClientKey {
  return ({ headers, ip }) => {
    const token = idOf && tokenOf(headers)
    const id = token && idOf(token)
    return id === undefined ? networkOf(ip ?? '') : `token ${id}`
  }
}

/** For IPv6 the first 64 bits: a client that has one address of such a network usually has all of them. */
export function networkOf(ip: string): string {
  if (!ip.includes(':')) return ip
  const mapped = /^::ffff:(\d+(\.\d+){3})$/i.exec(ip)
  if (mapped !== null) return mapped[1]!
  const [before, after] = ip.split('::').map((groups) => groups.split(':').filter((group) => group !== ''))
  const zeros = 8 - before!.length - (after ?? []).length
  const groups = [...before!, ...Array.from({ length: zeros }, () => '0'), ...(after ?? [])]
  return `${groups.slice(0, 4).join(':')}::/64`
}
