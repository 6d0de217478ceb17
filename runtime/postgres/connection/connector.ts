/**
 * Opens connections to PostgreSQL with the driver `pg`, and explains a failure without revealing the password.
 *
 * Passwords and certificates can be replaced while a process runs. So a `Connector` parses the URL once, but fetches
 * the password and reads the TLS files anew for each connection. `Database` (database.ts) calls `newAttempt` whenever
 * it needs a connection, and takes care of timeouts and statements itself.
 *
 * This file also implements some URL parameters that come from libpq, PostgreSQL's own client library. For example,
 * `db.example.com?hostaddr=10.0.0.5` connects to 10.0.0.5, but checks the server's certificate against the name
 * db.example.com. `passfile` names a file of passwords in the format of `~/.pgpass`.
 */
import type pg from 'pg'
import { formatAddress, isLoopback } from '../../../engine/helpers/address.ts'
import { missingPackage } from '../../../engine/helpers/optional-package.ts'
import { messageOf } from '../../../core/errors.ts'
import { adviceFor } from './advice.ts'
import { restrictAuthentication } from './authentication.ts'
import { Certificates, isHostName } from './certificates.ts'
import { type DatabaseOptions, type Target, malformedUrl, targetOf } from './options.ts'
import { invalidOption } from './parameters.ts'
import { type PasswordSource, configuredPassword, passfilePassword } from './password.ts'
import { connectUntraced } from './untraced-client.ts'

/**
 * One attempt to connect. The client exists before it is connected, so that the caller can add listeners or give up.
 */
export interface Attempt {
  readonly client: pg.Client
  /** Connects the client. This has no time limit. To give up, destroy the client's stream. */
  connect(): Promise<void>
  /** Returns a text that says why the attempt has failed, and what to do. The text contains no secrets. */
  explain(error: unknown): string
}

export class Connector {
  /** `host:port/database`: safe for logs and errors. */
  readonly address: string
  /** The server is reached by loopback or a Unix socket. */
  readonly isLocal: boolean
  readonly encryption: 'none' | 'unverified' | 'verified'
  readonly #newClient: (config: pg.ClientConfig) => pg.Client
  /** The settings that options.ts has taken from the configuration and the URL. */
  readonly #target: Target
  readonly #certificates: Certificates | undefined
  /**
   * Fetches the current password. If this is undefined, `pg` takes the password from the URL, from `PGPASSWORD` or from
   * `~/.pgpass`.
   */
  readonly #password: PasswordSource | undefined
  /** The server's name. Connections go to this host, unless the URL gives an IP address as `hostaddr`. */
  readonly #host: string
  readonly #user: string | undefined
  /** The password that was used last. `describe` removes it from messages. */
  #secret: string | undefined

  /**
   * Loads the driver and the certificates, and does not connect.
   *
   * @param types the parsers of results.
   * @throws `CONFIG_INVALID` - the URL or a TLS file cannot be used. `PLUGIN_FAILED` - `pg` is not installed.
   */
  static async create(options: DatabaseOptions, types: pg.CustomTypesConfig): Promise<Connector> {
    const { Client } = await loadDriver()
    const target = targetOf(options)
    const { connectionString, tls } = target
    const common = { connectionString, fallback_application_name: 'concord', types }
    const certificates = tls && (await Certificates.load(tls))
    return new Connector(options, target, certificates, (config) => new Client({ ...common, ...config }))
  }

  private constructor(
    options: DatabaseOptions,
    target: Target,
    certificates: Certificates | undefined,
    newClient: (config: pg.ClientConfig) => pg.Client,
  ) {
    this.#newClient = newClient
    this.#target = target
    this.#certificates = certificates
    // Let `pg` parse the URL and fill in its defaults, by creating a client that never connects.
    let parsed: pg.Client
    try {
      parsed = newClient({ ssl: false, sslnegotiation: 'postgres' })
    } catch {
      throw malformedUrl()
    }
    checkDriver(parsed, target)
    const { port, database = '', user = '', password } = parsed
    const { hostaddr, passfile, tls } = target
    this.#host = parsed.host.replace(/^\[|\]$/g, '')
    this.#user = user
    this.#secret = typeof password === 'string' ? password : undefined
    const dialled = hostaddr ?? this.#host
    this.address = `${formatAddress(dialled, port)}/${database}`
    this.isLocal = dialled.startsWith('/') || isLoopback(dialled)
    this.encryption = tls === undefined ? 'none' : tls.verify === 'nothing' ? 'unverified' : 'verified'
    // A password file is searched by host, port, database and user. A Unix socket is looked up as "localhost".
    const listedHost = this.#host.startsWith('/') ? 'localhost' : this.#host
    this.#password =
      configuredPassword(options) ??
      (passfile === undefined || password
        ? undefined
        : passfilePassword(passfile, [listedHost, String(port), database, user]))
  }

  newAttempt(): Attempt {
    const target = this.#target
    const certificates = this.#certificates
    const source = this.#password
    // `connect` below fills this object, after it has read the TLS files. That is early enough, because `pg` reads the
    // object only when the handshake begins.
    const ssl = certificates === undefined ? false : {}
    const client = this.#newClient({
      ssl,
      sslnegotiation: target.tls?.isDirect === true ? 'direct' : 'postgres',
      enableChannelBinding: ssl !== false && target.channelBinding !== 'disable',
    })
    /**
     * What the attempt is reading right now: the password source or the TLS files. Otherwise undefined. After a
     * timeout, `explain` reports this, so that the server is not blamed.
     */
    let awaited: string | undefined
    const password = async (): Promise<string> => {
      awaited = source!.name
      return (this.#secret = await source!.read().finally(() => (awaited = undefined)))
    }
    // Set the password and the address on the client itself. In the client's config, the URL would override them.
    if (source !== undefined) Object.assign(client, { password })
    if (target.hostaddr !== undefined) client.host = target.hostaddr
    restrictAuthentication(client, target)

    const connect = async (): Promise<void> => {
      if (certificates !== undefined) {
        awaited = 'the files of storage.postgres.tls'
        await certificates.refresh()
        awaited = undefined
        // Stop if the caller has given up while the files were read. A destroyed socket would connect all the same.
        if (client.connection.stream.destroyed) return
        // With `hostaddr`, `pg` knows only the address, so supply the server's name for the handshake.
        const isNamed = target.hostaddr !== undefined && isHostName(this.#host)
        Object.assign(ssl, isNamed && { servername: this.#host }, certificates.optionsFor(this.#host))
      }
      await connectUntraced(client)
    }
    const explain = (error: unknown): string => {
      if (awaited !== undefined) return `${this.describe(error)}, while waiting for ${awaited}`
      const problem = certificates?.problem
      const stale = problem === undefined ? '' : `. Earlier certificates were used, because of: ${problem}`
      // With `sslnegotiation=direct`, the client begins the TLS handshake without asking first. A server before version
      // 17 takes that for a malformed packet, and closes the connection.
      const isCut = target.tls?.isDirect === true && (error as { code?: string }).code === 'ECONNRESET'
      const advice = isCut ? '. sslnegotiation=direct needs PostgreSQL 17 or later' : adviceFor(error, source)
      return `${this.describe(error)}${advice}${stale}`
    }
    return { client, connect, explain }
  }

  /** The message of an error of the driver or the server, without the password. */
  describe(error: unknown): string {
    // For a name with several addresses, Node.js reports an AggregateError without a message.
    const { errors = [error] } = error as { errors?: unknown[] }
    const text = errors.map(messageOf).join('; ')
    if (text.includes('client password must be'))
      return 'the server asks for a password, and none is set: put it in the URL, storage.postgres.password or passwordFile'
    // Mask the password, unless it also occurs in the user name or the address. If user and password are both "ada",
    // the message `role "***" does not exist` would reveal that they are the same.
    const secret = this.#secret
    const isSecret = secret !== undefined && !`${this.#user}@${this.address}`.includes(secret)
    return isSecret ? text.replaceAll(secret, '***') : text
  }
}

/** Throws if the URL has a parameter that the installed version of `pg` would silently ignore. */
function checkDriver(client: pg.Client, { dbname, channelBinding }: Target): void {
  if (dbname !== undefined && dbname !== client.database) {
    const text = `found dbname ${JSON.stringify(dbname)}, which the driver pg ignores: it would use ${JSON.stringify(client.database)}. Name the database in the path of the URL`
    throw invalidOption('url', text)
  }
  if (channelBinding === 'require' && !('enableChannelBinding' in client))
    throw invalidOption('url', 'found channel_binding=require, which the installed pg lacks: upgrade pg')
}

async function loadDriver(): Promise<typeof pg> {
  try {
    return (await import('pg')).default
  } catch (error) {
    throw missingPackage(error, 'storage.postgres', 'pg')
  }
}
