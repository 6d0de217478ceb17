/**
 * Works out how to reach a node that runs in another process, and creates a client for it. `connect` in
 * runtime/index.ts and the command line call this file. It never opens the node's data itself.
 *
 * The caller names a "target", which is one of these:
 * - A directory. A running node writes an "endpoint file" into its data directory, with the path of its local socket.
 *   The client reads that file and connects to the socket. The directory may instead hold a config file, which then
 *   names the data directory or a store in PostgreSQL.
 * - The URL of a node's HTTP port.
 * - A list of URLs and directories. Each item becomes an "endpoint", that is, one way to reach a node.
 *
 * This file checks the target and the options, and builds a "dialer" from them: the object that opens a connection
 * whenever the client needs one. It passes the dialer and the options, as `ClientParts`, to client/open-client.ts,
 * which creates the client. Much of the rest finds out why a directory leads to no node, so that the error can say so.
 *
 * `builtins` is the table of the built-in plugins, which a config file may name and whose methods a client offers.
 */
import { X509Certificate } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { dirname, isAbsolute, join, resolve } from 'node:path'
import { succeeds } from '../engine/helpers/succeeds.ts'
import { type CallRules, checkCall, invalidOption } from '../engine/calls/options/call-options.ts'
import { addWaitingMethods } from '../engine/calls/store/special-methods.ts'
import { describe } from '../core/base/arguments.ts'
import { inShell } from '../core/base/hints.ts'
import { withoutCredentials } from '../core/base/quote.ts'
import type { Dialer } from './client/client.ts'
import { type Endpoint, dialerOf } from './client/dialer.ts'
import { dialPath, ignoreFailedWrites } from './system/local-socket.ts'
import { describeStore, filesIn, isConnectionString, postgresIn, storeKeyOf } from './config/storage.ts'
import { isGone, socketDirectoriesOf } from './protocol/socket-directories.ts'
import type { PostgresConfig, ResolvedConfig } from './config/index.ts'
import { endpointFilePath, foreignOrigin, readEndpointFile } from './protocol/socket-path.ts'
import { ConcordError } from '../core/errors.ts'
import { isForbidden, describeOwner } from './system/permission.ts'
import type { BuiltinPlugins, ClientPlugin, Log } from '../engine/plugin.ts'
import { isNonArrayObject } from '../engine/plugin-host/definition-checks.ts'
import type { ClientParts } from './client/open-client.ts'
import type { Remote, RemoteStore } from './client/remote-store.ts'
import { outside, systemPorts } from './system/system-ports.ts'

/** The options of `connect`, which creates a client for a node that runs in another process. */
export interface ConnectOptions {
  /**
   * The access token that the client presents when access control (the plugin `auth`) is on. It is the default for
   * every call.
   */
  readonly token?: string | undefined
  /**
   * How long to wait for the first connection to the node, in milliseconds. The default is 5000.
   *
   * With `lazy: true`, `connect` does not wait for the connection. Your first calls then wait this long for it, unless
   * they pass their own `timeoutMs`.
   */
  readonly timeoutMs?: number | undefined
  /**
   * If true, `connect` resolves even if no node is running, and the client keeps trying to connect. Whenever a lazy
   * client is disconnected, a call waits up to `timeoutMs` for a connection before it rejects with `CANNOT_CONNECT`.
   * The default is false.
   */
  readonly lazy?: boolean | undefined
  /**
   * The certificate authorities to trust for `https:` URLs, as PEM text. They replace the authorities that Node.js
   * trusts by default. If you name this option, it must not be undefined.
   */
  readonly ca?: string
  /**
   * Matters only if you connect to several nodes. If true (the default), the client keeps a connection to each node,
   * and rotates among the nodes when you read keys with `consistency: 'eventual'`. If false, those reads go to
   * the same node as all other calls.
   */
  readonly spreadReads?: boolean | undefined
  /**
   * The third-party plugins whose `methods` you want to call on this client. You need not list built-in plugins.
   */
  readonly use?: readonly ClientPlugin[] | undefined
  /**
   * A pino logger for the warnings and other messages of plugins in this client, such as the loss of a lock. By
   * default, warnings and errors go to stderr.
   */
  readonly logger?: Log | undefined
  /**
   * How long `close()` waits in total, first for functions that are running under a lock, and then for calls in
   * progress. It is in milliseconds, and may be 0. The default is 10,000.
   */
  readonly shutdownMs?: number | undefined
}

/** Inside Concord, `ca` is undefined if it was left out. */
type GivenOptions = Omit<ConnectOptions, 'ca'> & { readonly ca?: string | undefined }

const OPTIONS: ReadonlySet<string> = new Set([
  'token',
  'timeoutMs',
  'lazy',
  'ca',
  'spreadReads',
  'use',
  'logger',
  'shutdownMs',
] satisfies (keyof ConnectOptions)[])
const SHUTDOWN_MS = 10_000
const MAX_SHUTDOWN_MS = 2 ** 31 - 1
const RULES: CallRules = {
  nowMs: () => systemPorts.clock.monotonicMs(),
  timeoutMs: 5000,
  consistency: 'leader',
  pluginOptions: new Map(),
}

/**
 * How a node of this machine is found: by its data directory, or by its store in PostgreSQL. Among the processes of
 * such a store, one that has `plugins` is preferred.
 */
export type LocalNode = string | { readonly postgres: PostgresConfig; readonly plugins: readonly string[] }

/** Implements `connect` of runtime/index.ts, whose docstring lists the errors. */
export async function createClient(
  target: string | readonly string[],
  options: ConnectOptions = {},
  context: { readonly builtins: BuiltinPlugins },
): Promise<Remote> {
  addWaitingMethods(context.builtins)
  // An unset variable must not make the client trust all of the authorities of Node.js.
  if (isNonArrayObject(options) && 'ca' in options && options['ca'] === undefined)
    throw invalidOption('ca', undefined, 'PEM text. To trust the usual authorities, leave it out')
  const parts = await partsForTarget(target, options, context.builtins)
  if (options.lazy !== true) return connected(parts, context.builtins)
  const { openLazyClient } = await import('./client/open-client.ts')
  return openLazyClient(parts, context.builtins)
}

/**
 * Like `createClient`, but never lazy. It is for callers that need the node's "hello", the message in which a node
 * describes itself to a new client.
 *
 * @param context with `hasMethods: false`, the client lacks the methods of plugins, and loads less code.
 */
export async function connectTo(
  target: string | readonly string[],
  options: Omit<GivenOptions, 'lazy'> = {},
  { builtins, hasMethods = true }: { readonly builtins: BuiltinPlugins; readonly hasMethods?: boolean },
): Promise<RemoteStore> {
  return connected(await partsForTarget(target, options, builtins), hasMethods ? builtins : undefined)
}

/**
 * Like `connectTo`, for callers that already know the data directory or the store in PostgreSQL. Without `builtins`,
 * the client lacks the methods of plugins.
 */
export async function connectToDirectory(
  node: LocalNode,
  options: Omit<ConnectOptions, 'lazy'> = {},
  builtins?: BuiltinPlugins,
): Promise<RemoteStore> {
  return connected(partsForDirectory(node, checkOptions(options)), builtins)
}

async function connected(parts: ClientParts, builtins: BuiltinPlugins | undefined): Promise<RemoteStore> {
  const { openClient } = await import('./client/open-client.ts')
  return openClient(parts, builtins)
}

async function partsForTarget(
  target: string | readonly string[],
  options: GivenOptions,
  builtins: BuiltinPlugins,
): Promise<ClientParts> {
  if ([target].flat().some((entry) => typeof entry === 'string' && isConnectionString(entry))) {
    throw invalidTarget(
      'found the URL of a database, expected the data directory of a node, or the URL of its HTTP API. For a store in PostgreSQL, call open({ storage: { postgres: { url } } })',
    )
  }
  if (Array.isArray(target)) {
    const targets = target.map((entry: unknown) => (isPath(entry) ? entry : urlOf(entry)))
    return partsForEndpoints(targets, options, builtins)
  }
  if (typeof target !== 'string' || target === '') {
    throw invalidTarget(
      `found ${describe(target)}, expected the data directory of a node, or the URL of its HTTP API`,
    )
  }
  if (/^https?:/i.test(target)) return partsForEndpoints([urlOf(target)], options, builtins)
  if (/^[a-z][a-z0-9+.-]+:\/\//i.test(target)) {
    throw invalidTarget(
      `${withoutCredentials(target)}: expected the data directory of a node, such as "./data", or a URL of http or https`,
    )
  }
  const checked = checkOptions(options)
  if (/^(?:[\w.-]+|\[[\da-f:]+\]):\d{1,5}\/?$/i.test(target) && !(await exists(resolve(target)))) {
    throw invalidTarget(`${target} is not a directory: was the URL http://${target} meant?`)
  }
  return partsForDirectory(await localNodeAt(resolve(target), builtins), checked)
}

function partsForDirectory(node: LocalNode, checked: GivenOptions): ClientParts {
  // Do not give up a connection that has gone silent. If the process at the socket does not respond, connecting again
  // would only reach the same process.
  const dialer = {
    alternatives: 1,
    endsInSilence: false,
    dial: () => outside(dial, node, checked),
    moveOn: () => undefined,
  }
  return partsOver(dialer, checked)
}

/** @param targets URLs, and the paths of directories. */
async function partsForEndpoints(
  targets: readonly (URL | string)[],
  options: GivenOptions,
  builtins: BuiltinPlugins,
): Promise<ClientParts> {
  if (targets.length === 0) throw invalidTarget('found an empty array, expected one URL or more')
  const checked = checkOptions(options)
  const { token, ca, timeoutMs = RULES.timeoutMs, spreadReads = true } = checked
  const endpointOf = async (target: URL | string): Promise<Endpoint> => {
    if (typeof target === 'string') {
      const node = await localNodeAt(resolve(target), builtins)
      return { url: undefined, dial: () => outside(dial, node, checked) }
    }
    // Loading Node's HTTP modules adds a quarter to the loading time, so only clients that use HTTP import them.
    const { httpEndpoint } = await import('./client/dial-http.ts')
    return httpEndpoint(target, { token, ca, clock: systemPorts.clock })
  }
  const endpoints = await Promise.all(targets.map(endpointOf))
  const readDialers = spreadReads ? endpoints.map((endpoint) => dialerOf([endpoint], timeoutMs)) : []
  return partsOver(dialerOf(endpoints, timeoutMs), checked, readDialers)
}

/**
 * Combines a dialer with the options and their defaults.
 *
 * @param readDialers one dialer for each endpoint of `dialer`, if eventual reads are spread over the endpoints.
 */
function partsOver(
  dialer: Dialer,
  { token, timeoutMs = RULES.timeoutMs, shutdownMs = SHUTDOWN_MS, use, logger }: GivenOptions,
  readDialers: readonly Dialer[] = [],
): ClientParts {
  const loadLog = async (): Promise<() => Log> => {
    const { createLog } = await import('./lifecycle/node-log.ts')
    return () => createLog({ node: 'client', level: 'warn', logger }).log
  }
  return { dialer, readDialers, token, timeoutMs, shutdownMs, use, loadLog }
}

/** Checks the options, and returns a copy. `checkCall` does the checks that they share with a store call's options. */
function checkOptions(options: GivenOptions): GivenOptions {
  const { token, timeoutMs, lazy, ca, spreadReads, use, logger, shutdownMs } = checkCall(
    RULES,
    {},
    options,
    OPTIONS,
  ).options as GivenOptions
  if (lazy !== undefined && typeof lazy !== 'boolean') throw invalidOption('lazy', lazy, 'a boolean')
  if (spreadReads !== undefined && typeof spreadReads !== 'boolean')
    throw invalidOption('spreadReads', spreadReads, 'a boolean')
  if (token !== undefined && typeof token !== 'string') throw invalidOption('token', token, 'a string')
  if (token !== undefined && /[^\x20-\x7e]/.test(token))
    throw invalidOption('token', 'another text', 'one line of ASCII')
  if (token !== undefined && /^bearer\s/i.test(token))
    throw invalidOption('token', 'the value of a header', 'only the token, without "Bearer "')
  if (ca !== undefined && typeof ca !== 'string') throw invalidOption('ca', ca, 'PEM text')
  if (ca !== undefined && !holdsCertificate(ca))
    throw invalidOption('ca', safeToShow(ca), 'the PEM text of a certificate')
  checkUse(use)
  if (logger !== undefined && typeof logger?.child !== 'function')
    throw invalidOption('logger', logger, 'a pino logger')
  if (
    shutdownMs !== undefined &&
    !(Number.isInteger(shutdownMs) && shutdownMs >= 0 && shutdownMs <= MAX_SHUTDOWN_MS)
  )
    throw invalidOption('shutdownMs', shutdownMs, `whole milliseconds from 0 to ${MAX_SHUTDOWN_MS}`)
  return { token, timeoutMs, lazy, ca, spreadReads, use, logger, shutdownMs }
}

function checkUse(use: unknown): void {
  if (use === undefined) return
  if (!Array.isArray(use)) throw invalidOption('use', use, 'an array of plugins')
  for (const [at, item] of use.entries()) {
    const { name, methods = {} } = Object(item) as Record<string, unknown>
    const hasMethods =
      isNonArrayObject(methods) && Object.values(methods).every((fn) => typeof fn === 'function')
    if (typeof item !== 'object' || typeof name !== 'string' || !hasMethods)
      throw invalidOption(`use[${at}]`, item, 'an imported plugin, or { name, methods }')
  }
}

/**
 * Returns what an error message may show of an invalid `ca`: the first line of a PEM text, or a text that looks like
 * the path of a PEM file. Anything else may be a secret.
 */
const safeToShow = (text: string): string =>
  /^-----BEGIN [A-Z0-9 ]{1,40}-----/.exec(text)?.[0] ??
  (/^\S{1,200}\.(pem|crt|cer|key)$/.test(text) ? text : 'another text')

/** Whether the text has a certificate that can be parsed. TLS would silently skip a bad one, and then trust none. */
function holdsCertificate(pem: string): boolean {
  try {
    return new X509Certificate(pem).subject !== undefined
  } catch {
    return false
  }
}

/**
 * Finds the node that a directory stands for. If the directory has a config file and no data of a node, the result is
 * the storage that the config names. Otherwise it is the directory itself.
 */
async function localNodeAt(dir: string, builtins: BuiltinPlugins): Promise<LocalNode> {
  await checkAccess(dir)
  if ((await exists(join(dir, 'identity.json'))) || !(await exists(dir))) return dir
  const { locateConfig } = await import('./config/load/locate.ts')
  const file = await locateConfig(dir)
  if (file === undefined || dirname(file) !== dir) return dir
  const { loadConfig } = await import('./config/index.ts')
  const node = localNodeOf(await loadConfig({ cwd: dir, file, builtins }))
  if (node !== undefined) return node
  throw new ConcordError(
    'CANNOT_CONNECT',
    `${file} says storage: 'memory', and a node without a directory has no socket: other processes cannot reach it`,
    { retryable: false, details: { config: file } },
  )
}

/** Returns where the node of this config can be found. Undefined for a node in memory, which has no socket. */
export function localNodeOf(config: ResolvedConfig): LocalNode | undefined {
  const postgres = postgresIn(config)
  return postgres === undefined
    ? filesIn(config)?.dir
    : { postgres, plugins: Object.keys(config.definitions) }
}

const dial = (node: LocalNode, { lazy }: GivenOptions): Promise<Socket> =>
  typeof node === 'string' ? dialDirectory(node, lazy) : dialStore(node.postgres, node.plugins)

/** Connects to any node of this user on this machine that has opened this store in PostgreSQL. */
async function dialStore(postgres: PostgresConfig, plugins: readonly string[]): Promise<Socket> {
  for (const dir of await socketDirectoriesOf(storeKeyOf(postgres), plugins)) {
    const socket = await dialDirectory(dir).catch(() => undefined)
    if (socket !== undefined) return socket
  }
  const store = describeStore(postgres)
  throw new ConcordError(
    'CANNOT_CONNECT',
    `no process of this user on this machine has opened the store in PostgreSQL (${store}). Start one with "npx --no-install concord-kv start", or name the HTTP API of another machine with --endpoint`,
    { retryable: true, details: { store, exists: true } },
  )
}

/**
 * Connects to the socket that the endpoint file in the data directory names.
 *
 * @param mayAppear makes the error for a missing directory retryable, because a node may create the directory later.
 */
async function dialDirectory(dir: string, mayAppear = false): Promise<Socket> {
  const endpoint = await readEndpointFile(dir)
  if (endpoint === undefined) throw await noNodeAt(dir, mayAppear)
  const origin = await foreignOrigin(dir, endpoint)
  if (origin !== undefined) {
    throw cannotConnect(dir, `no node runs on ${dir}, which was copied or moved from ${origin}`)
  }
  try {
    return ignoreFailedWrites(await dialPath(endpoint.path))
  } catch (cause) {
    if (isForbidden(cause)) throw await noPermission(dir, endpoint.path, cause)
    const reason = isGone(cause)
      ? `no node runs on ${dir}: process ${endpoint.pid}, which had it last, is gone`
      : `${endpoint.path}: ${(cause as Error).message}`
    throw cannotConnect(dir, reason, { cause })
  }
}

/** Returns the error for a directory without an endpoint file. It says whether the directory and its data exist. */
async function noNodeAt(dir: string, mayAppear: boolean): Promise<ConcordError> {
  await checkAccess(dir)
  if (!(await exists(dir)))
    return cannotConnect(dir, `${dir} does not exist`, { isThere: false, retryable: mayAppear })
  const isData = await exists(join(dir, 'identity.json'))
  return cannotConnect(
    dir,
    isData
      ? `no node runs on ${dir}, though there is data`
      : `${dir} holds neither a node's data nor a config`,
  )
}

/** The error is retryable by default, because the node of an existing directory may still be starting. */
function cannotConnect(
  dir: string,
  reason: string,
  {
    isThere = true,
    retryable = true,
    cause,
  }: { readonly isThere?: boolean; readonly retryable?: boolean; readonly cause?: unknown } = {},
): ConcordError {
  return new ConcordError(
    'CANNOT_CONNECT',
    `${reason}. Start a node there with "npx --no-install concord-kv start --data ${inShell(dir)}", or name another directory`,
    { retryable, cause, details: { dir, exists: isThere } },
  )
}

/** Throws if this user may not read the endpoint file. Without this check, the file would seem to be missing. */
async function checkAccess(dir: string): Promise<void> {
  const file = endpointFilePath(dir)
  try {
    await readFile(file)
  } catch (cause) {
    if (isForbidden(cause)) throw await noPermission(dir, file, cause)
  }
}

async function noPermission(dir: string, path: string, cause: unknown): Promise<ConcordError> {
  const owner = await describeOwner(path, stat, process.geteuid?.())
  return new ConcordError(
    'CANNOT_CONNECT',
    `no permission for that directory: ${owner}. Only the user who runs a node may connect to it`,
    { retryable: false, cause, details: { dir } },
  )
}

const exists = (path: string): Promise<boolean> => succeeds(stat(path))

/**
 * Whether an item of a list of targets is a directory. A bare name such as "db1" does not count, because it is more
 * likely a host whose scheme was forgotten.
 */
const isPath = (target: unknown): target is string =>
  typeof target === 'string' && (isAbsolute(target) || /^\.\.?(?:[/\\]|$)/.test(target))

/**
 * Parses the URL of an endpoint, which may consist only of a scheme, a host and a port. A path or a query would be
 * lost, and a password could be seen by others, so these are refused.
 */
function urlOf(target: unknown): URL {
  const url = typeof target === 'string' && /^https?:/i.test(target) ? URL.parse(target) : null
  if (url === null) {
    const isHost = typeof target === 'string' && /^(?:[\w.-]+|\[[\da-f:]+\])(?::\d{1,5})?$/i.test(target)
    const hint = isHost ? `. Write "http://${target}"` : ''
    const text = describe(typeof target === 'string' ? withoutCredentials(target) : target)
    throw invalidTarget(`found ${text}, expected a URL such as "http://127.0.0.1:4000"${hint}`)
  }
  if (url.username !== '' || url.password !== '') {
    throw invalidTarget(`${url.origin}: a user or a password in it; give a token in the options`)
  }
  if (url.pathname !== '/' || url.search !== '' || url.hash !== '') {
    const more = url.pathname === '/' ? 'a query' : describe(url.pathname)
    throw invalidTarget(`found ${more} after the host and port. Write "${url.origin}"`)
  }
  return url
}

function invalidTarget(reason: string): ConcordError {
  return new ConcordError('INVALID_ARGUMENT', `connect: ${reason}`)
}
