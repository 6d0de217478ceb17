/** Finds the address at which other nodes reach a node that listens on all interfaces. */
import { formatAddress, type HostPort } from '../../engine/helpers/address.ts'
import { sleep, withDeadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock } from '../../engine/ports.ts'

/** How long DNS may take to list a new instance whose address is ambiguous. */
const LISTED_WITHIN_MS = 30_000
/** The same for a machine with one IPv4 address, which it uses if DNS lists nothing. */
const VERSION_WITHIN_MS = 10_000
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

const isIpv6 = (address: string): boolean => address.startsWith('[')

/** Prefers IPv4 if DNS lists both versions. */
function onlyOfListedVersion(addresses: readonly string[], listed: readonly string[]): string | undefined {
  const matching = addresses.filter((address) => isIpv6(address) === listed.every(isIpv6))
  return listed.length > 0 && matching.length === 1 ? matching[0] : undefined
}

/**
 * The only address of the machine. Of several, the one that DNS lists, or the only one of the IP version that DNS lists
 * for other instances. If DNS does not decide, the only one of IPv4.
 *
 * @throws `INVALID_OPTION` - there is none, or there are several and DNS does not decide.
 */
export async function ownAddress({ clock, listen, hosts, lookUp }: OwnAddressParts): Promise<string> {
  const ipv4 = hosts.filter((host) => !host.includes(':'))
  const ipv6 = listen.host === '::' ? hosts.filter((host) => host.includes(':')) : []
  const addresses = [...new Set([...ipv4, ...ipv6])].map((host) => formatAddress(host, listen.port))
  if (addresses.length === 1) return addresses[0]!
  const deadlineMs = clock.monotonicMs() + (ipv4.length === 1 ? VERSION_WITHIN_MS : LISTED_WITHIN_MS)
  const mayAsk = lookUp !== undefined && addresses.length > 0
  while (mayAsk && clock.monotonicMs() < deadlineMs) {
    const answer = lookUp().catch((): readonly string[] => [])
    const listed = await withDeadline(
      clock,
      deadlineMs - clock.monotonicMs(),
      answer,
      (): readonly string[] => [],
      { keepAlive: true },
    )
    const match =
      addresses.find((address) => listed.includes(address)) ?? onlyOfListedVersion(addresses, listed)
    if (match !== undefined) return match
    await sleep(clock, ASK_EVERY_MS, { keepAlive: true })
  }
  if (ipv4.length === 1) return addresses[0]!
  const expected = 'the address at which other nodes reach this one'
  const unlisted = mayAsk ? `, and DNS has listed none of them in ${LISTED_WITHIN_MS / 1000} s` : ''
  const reason =
    addresses.length === 0
      ? `This machine has no address for ${formatAddress(listen.host, listen.port)} besides loopback`
      : `This machine has ${addresses.join(', ')}${unlisted}`
  throw new ConcordError(
    'INVALID_OPTION',
    `cluster.advertise: expected ${expected}, found none. ${reason}. Set the variable CONCORD_CLUSTER_ADVERTISE`,
    { details: { field: 'cluster.advertise', expected } },
  )
}
