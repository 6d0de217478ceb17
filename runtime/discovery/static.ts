/** The addresses that the configuration names. They never change. */
import { ConcordError } from '../../core/errors.ts'
import type { Discovery } from '../../engine/ports.ts'
import { isAddress } from '../../engine/helpers/address.ts'
import { MAX_ADDRESSES, sorted } from './addresses.ts'

/** @throws `INVALID_OPTION` - an invalid address, or too many addresses. */
export function staticDiscovery(addresses: readonly string[]): Discovery {
  const wrong = addresses.find((address) => !isAddress(address))
  if (wrong !== undefined) {
    throw new ConcordError('INVALID_OPTION', `expected host:port, found "${wrong}"`, {
      details: { found: wrong, expected: 'host:port, an IPv6 host in brackets' },
    })
  }
  if (new Set(addresses).size > MAX_ADDRESSES) {
    const message = `expected at most ${MAX_ADDRESSES} addresses, found ${addresses.length}`
    throw new ConcordError('INVALID_OPTION', message)
  }
  const sortedAddresses = sorted(addresses)
  return {
    start: () => Promise.resolve(),
    candidates: () => sortedAddresses,
    findings: () => [],
    close: () => Promise.resolve(),
  }
}
