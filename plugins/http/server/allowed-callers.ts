/**
 * Keeps an API without `auth` from serving anyone but the local machine, because each caller can read and write all
 * keys. Listening on loopback is not enough for that, since a stranger has three other ways in:
 *
 * - The application mounts the handler in its own server, which listens on a public address.
 * - A proxy on this machine forwards the stranger's request. Only the headers that the proxy adds can tell.
 * - A web page points its own domain name at 127.0.0.1 (DNS rebinding). The browser then believes that the API has the
 *   page's origin, and lets the page use it. Only the foreign name in `Host` gives the request away.
 *
 * Ordinary requests and upgrades (upgrade.ts) both pass these checks.
 */
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { isIP, type Socket } from 'node:net'
import { ConcordError, quote } from '../../../engine/plugin.ts'
import type { HttpConfig } from '../options.ts'
import { isLoopback } from '../routes/leader-redirect.ts'

export class AllowedCallers {
  readonly #isLocalOnly: boolean
  /** The names in `allowedHosts`, in lower case. Undefined if the config has no such list. */
  readonly #listedNames: ReadonlySet<string> | undefined
  /** The last allowed host. It saves the parsing, because most requests have the same `Host` as the one before. */
  #lastAllowedHost = ''

  constructor({ allowedHosts, insecure }: HttpConfig, hasAuth: boolean) {
    this.#isLocalOnly = !hasAuth && !insecure
    this.#listedNames = allowedHosts && new Set(allowedHosts.map((name) => name.toLowerCase()))
  }

  /** False if no request is ever refused. */
  get isLimited(): boolean {
    return this.#isLocalOnly || this.#listedNames !== undefined
  }

  /** Returns the error with which to refuse a request, or undefined to serve it. */
  refusalOf({ socket, headers }: IncomingMessage): ConcordError | undefined {
    if (!this.#isLocalOnly) return this.refusalOfMonitor({ headers })
    return (
      connectionRefusal(socket) ??
      this.#forwardedClientRefusal(headers) ??
      this.#hostRefusal('Host', hostOf(headers)) ??
      this.#forwardedHostRefusal(headers)
    )
  }

  /**
   * Like `refusalOf`, for the health probes and the metrics. They reveal no keys, and need no token even with `auth`.
   * Load balancers and Prometheus ask from other machines, so only `allowedHosts` applies.
   */
  refusalOfMonitor({ headers }: Pick<IncomingMessage, 'headers'>): ConcordError | undefined {
    return this.#listedNames === undefined ? undefined : this.#hostRefusal('Host', hostOf(headers))
  }

  #hostRefusal(header: string, host: string): ConcordError | undefined {
    if (host === this.#lastAllowedHost) return undefined
    const name = nameIn(host)
    if (isLocalNameOrAddress(name) || this.#listedNames?.has(name) === true) {
      this.#lastAllowedHost = host
      return undefined
    }
    const text = `${header}: found ${quote(host)}, expected localhost, an IP address, or a name in plugins.http.allowedHosts`
    const risk = '. plugins.auth is off, so whoever reaches a name in that list can read and write all keys'
    return new ConcordError('FORBIDDEN', this.#isLocalOnly ? text + risk : text)
  }

  /** A proxy that replaces `Host` with the node's address may report the name that its client has asked for. */
  #forwardedHostRefusal(headers: IncomingHttpHeaders): ConcordError | undefined {
    for (const host of forwardedHosts(headers)) {
      const refusal = this.#hostRefusal('the host that a proxy has forwarded', host)
      if (refusal !== undefined) return refusal
    }
    return undefined
  }

  /** Refuses what a proxy forwards for another machine, unless the config lists the name that the proxy serves. */
  #forwardedClientRefusal(headers: IncomingHttpHeaders): ConcordError | undefined {
    const stranger = forwardedClients(headers).find((client) => !isLoopbackAddress(nameIn(client)))
    if (stranger === undefined) return undefined
    const names = [hostOf(headers), ...forwardedHosts(headers)].map(nameIn)
    const isListed = names.some((name) => !isLocalNameOrAddress(name) && this.#listedNames?.has(name))
    return isListed ? undefined : notLocal(`a proxy has forwarded this request for ${quote(stranger)}`)
  }
}

function connectionRefusal({ localAddress, destroyed }: Socket): ConcordError | undefined {
  // A Unix socket has no address, and is local. A TCP connection loses its address when it closes, which may happen
  // while the application's own middleware runs.
  if (localAddress === undefined) return destroyed ? notLocal('the connection is closed') : undefined
  if (isLoopback(localAddress)) return undefined
  return notLocal('this request has arrived on an address other than loopback')
}

const notLocal = (found: string): ConcordError =>
  new ConcordError(
    'FORBIDDEN',
    `${found}, but without plugins.auth the API serves only its own machine: turn plugins.auth on, or set plugins.http.insecure: true to let everyone read and write all keys`,
  )

/** HTTP/2 has `:authority` instead of `Host`, and HTTP/1.0 may have neither. */
const hostOf = (headers: IncomingHttpHeaders): string => headers.host ?? String(headers[':authority'] ?? '')

/** Removes the port, and the brackets of an IPv6 address. */
function nameIn(host: string): string {
  if (isIP(host) !== 0) return host.toLowerCase()
  const withoutPort = host.toLowerCase().replace(/:\d*$/, '')
  return withoutPort.replace(/^\[(.*)\]$/, '$1')
}

/** Whether no web page can point this name at the node. */
const isLocalNameOrAddress = (name: string): boolean =>
  name === '' || name === 'localhost' || isIP(name) !== 0

const isLoopbackAddress = (name: string): boolean => isIP(name) !== 0 && isLoopback(name)

const forwardedHosts = (headers: IncomingHttpHeaders): string[] => [
  ...itemsOf(headers['x-forwarded-host']),
  ...forwardedValues(headers, 'host'),
]

const forwardedClients = (headers: IncomingHttpHeaders): string[] => [
  ...itemsOf(headers['x-forwarded-for']),
  ...itemsOf(headers['x-real-ip']),
  ...forwardedValues(headers, 'for'),
]

/** Splits a header that is a list. Each proxy on the way adds an item. */
function itemsOf(header: string | string[] | undefined): string[] {
  if (header === undefined) return []
  const items = String(header).split(/[,;]/)
  return items.map((item) => item.trim())
}

/** Returns the values of one parameter in a header such as `Forwarded: for="[::1]:80";host=example.com` (RFC 7239). */
function forwardedValues({ forwarded }: IncomingHttpHeaders, parameter: 'for' | 'host'): string[] {
  const pairs = itemsOf(forwarded).filter((pair) => pair.toLowerCase().startsWith(`${parameter}=`))
  return pairs.map((pair) => pair.slice(parameter.length + 1).replaceAll('"', ''))
}
