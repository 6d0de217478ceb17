/** Where the browser finds the console of another member. Without imports, so that it runs outside a browser. */

interface Member {
  readonly address: string
  readonly state: {
    readonly urls?: { readonly http?: string }
    readonly reports?: { readonly console?: object }
  } | null
}

const LOOPBACK = /^https?:\/\/(?:localhost|127\.[\d.]+|\[::1\])(?:[:/]|$)/

/** A member that listens on all addresses is reached at the host of its address for peers. */
function reportedBy({ state, address }: Member): string | undefined {
  const url = state?.reports?.console && state.urls?.http
  if (url === undefined || !/^https?:\/\//.test(url)) return undefined
  const host = address.replace(/:\d+$/, '')
  return `${url.replace(/(?<=\/\/)(?:0\.0\.0\.0|\[::\])/, () => host).replace(/\/$/, '')}/console`
}

/**
 * Undefined if the member reports no URL, or one that would lead elsewhere: to the user's own machine, or to any of
 * several members, as that of a load balancer does.
 */
export function consoleUrlOf(
  member: Member,
  members: readonly Member[],
  pageUrl: string,
): string | undefined {
  const url = reportedBy(member)
  if (url === undefined || (LOOPBACK.test(url) && !LOOPBACK.test(pageUrl))) return undefined
  return members.some((peer) => peer !== member && reportedBy(peer) === url) ? undefined : url
}
