/** Where a node listens for peers if its config has no `cluster.listen`. */
import { formatAddress, isLoopback, parseAddress } from '../../engine/helpers/address.ts'
import type { CoreConfig } from './types.ts'

/** The default of `cluster.listen` in the schema. */
export const DEFAULT_LISTEN = '127.0.0.1:4100'

/**
 * The port at which other machines connect to this node, by its `advertise` or its entry in `members`. Undefined if that
 * address is on loopback, or if the node has neither a secret nor TLS with which to keep strangers out.
 */
export function protectedPortOf({ node, cluster }: Pick<CoreConfig, 'node' | 'cluster'>): number | undefined {
  if (cluster === undefined || (cluster.secret === undefined && cluster.tls === undefined)) return undefined
  const { members = {}, advertise } = cluster
  const address = parseAddress(advertise ?? (Object.hasOwn(members, node.id) ? members[node.id]! : ''))
  return address === undefined || address.port === 0 || isLoopback(address.host) ? undefined : address.port
}

/**
 * The node's own entry in `members`, if that is on loopback: the members share a machine, and each needs its own port.
 * Undefined for any other address and with `advertise`: a mapped port may lead from there to the default.
 */
export function loopbackAddressOf({
  node,
  cluster,
}: Pick<CoreConfig, 'node' | 'cluster'>): string | undefined {
  if (cluster?.members === undefined || cluster.advertise !== undefined) return undefined
  const address = Object.hasOwn(cluster.members, node.id)
    ? parseAddress(cluster.members[node.id]!)
    : undefined
  if (address === undefined || address.port === 0 || !isLoopback(address.host)) return undefined
  return formatAddress(address.host === 'localhost' ? '127.0.0.1' : address.host, address.port)
}
