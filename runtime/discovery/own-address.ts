/** Finds the address at which other nodes reach a node that listens on all interfaces. */
import { formatAddress, type HostPort } from '../../core/base/address.ts'
import { sleep } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../../core/ports.ts'

/** How long DNS may take to list a new instance whose address is ambiguous. */
const LISTED_WITHIN_MS = 30_000
const ASK_EVERY_MS = 250

export interface OwnAddressParts {
  readonly clock: Clock
  /** `0.0.0.0` or `::`, and the port. */
  readonly listen: HostPort
  /** The IP addresses of this machine that others may reach. */
  readonly hosts: readonly string[]
  /** See `Discovery.lookUp`; undefined if DNS gives no IP addresses. */
  readonly lookUp: (() => Promise<readonly string[]>) | undefined
}

/**
 * The only address of the machine, or its only one of IPv4. Of several, the one that DNS lists.
 *
 * @throws `INVALID_OPTION` - there is none, or there are several and DNS does not decide.
 */
export async function ownAddress({ clock, listen, hosts, lookUp }: OwnAddressParts): Promise<string> {
  const ipv4 = hosts.filter((host) => !host.includes(':'))
  const ipv6 = listen.host === '::' ? hosts.filter((host) => host.includes(':')) : []
  const own = [...new Set([...ipv4, ...ipv6])].map((host) => formatAddress(host, listen.port))
  if (own.length === 1 || ipv4.length === 1) return own[0]!
  const deadlineMs = clock.monotonicMs() + LISTED_WITHIN_MS
  const mayAsk = lookUp !== undefined && own.length > 0
  while (mayAsk && clock.monotonicMs() < deadlineMs) {
    const listed = await lookUp().catch((): readonly string[] => [])
    const found = own.find((address) => listed.includes(address))
    if (found !== undefined) return found
    await sleep(clock, ASK_EVERY_MS, { keepAlive: true })
  }
  const expected = 'the address at which other nodes reach this one'
  const unlisted = mayAsk ? `, and DNS has listed none of them in ${LISTED_WITHIN_MS / 1000} s` : ''
  const why =
    own.length === 0
      ? `This machine has no address for ${formatAddress(listen.host, listen.port)} besides loopback`
      : `This machine has ${own.join(', ')}${unlisted}`
  throw new ConcordError(
    'INVALID_OPTION',
    `cluster.advertise: expected ${expected}, found none. ${why}. Set the variable CONCORD_CLUSTER_ADVERTISE`,
    { details: { field: 'cluster.advertise', expected } },
  )
}
