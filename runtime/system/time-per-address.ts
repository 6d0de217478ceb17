/** The time to connect to one address of a host. It covers a long round trip, or a slow pass of the event loop. */
const ADDRESS_MS = 750

/**
 * Returns the option for a dial that sets the time for each address of the host. By default, Node.js gives up on each
 * but the last after 250 ms. A far or busy process would so never reach a server that listens only at the first.
 *
 * @param defaultMs the default of Node.js, which the application may have raised.
 * @param dialMs the time for the whole dial. Most of it is left for the further addresses.
 */
export function timePerAddress(
  defaultMs: number,
  dialMs = Infinity,
): { readonly autoSelectFamilyAttemptTimeout: number } {
  const addressMs = Math.min(ADDRESS_MS, Math.floor(dialMs / 3))
  return { autoSelectFamilyAttemptTimeout: Math.max(addressMs, defaultMs) }
}
