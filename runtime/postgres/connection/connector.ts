/** Makes clients of `pg` and connects them, each with the password and the certificates that are current at that time. */
import type pg from 'pg'
import { formatAddress, isLoopback } from '../../../engine/helpers/address.ts'
import { missingPackage } from '../../../engine/helpers/optional-package.ts'
import { messageOf } from '../../../core/errors.ts'
import { adviceFor } from './advice.ts'
import { restrictAuthentication } from './authentication.ts'
import { Certificates } from './certificates.ts'
import { type DatabaseOptions, type Target, malformedUrl, targetOf } from './options.ts'
import { invalidOption } from './parameters.ts'
import { type PasswordSource, configuredPassword, passfilePassword } from './password.ts'
import { connectUntraced } from './untraced-client.ts'

/** One connection, from before it is made. */
export interface Attempt {
  readonly client: pg.Client
  /** Has no time limit. To give up, destroy the client's stream. */
  connect(): Promise<void>
  /** Why it has failed, and what to do; without secrets. */
  explain(error: unknown): string
}

export class Connector {
  /** `host:port/database`: safe for logs and errors. */
  readonly address: string
  /** The server is reached by loopback or a Unix socket. */
  readonly isLocal: boolean
  readonly encryption: 'none' | 'unverified' | 'verified'
  readonly #newClient: (config: pg.ClientConfig) => pg.Client
  readonly #target: Target
  readonly #certificates: Certificates | undefined
  /** Undefined: `pg` takes that of the URL, of `PGPASSWORD` or of `~/.pgpass`. */
  readonly #password: PasswordSource | undefined
  /** The name of the server, which differs from the dialled address only with `hostaddr`. */
  readonly #host: string
  readonly #user: string | undefined
  /** The password that was used last. */
  #secret: string | undefined

  /**
   * Loads the driver and the certificates, and does not connect.
   *
   * @param types the parsers of results.
   * @throws `CONFIG_INVALID`, `PLUGIN_FAILED` - `pg` is not installed.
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
    // `pg` reads this object when the handshake begins.
    const ssl = certificates === undefined ? false : {}
    const client = this.#newClient({
      ssl,
      sslnegotiation: target.tls?.isDirect === true ? 'direct' : 'postgres',
      enableChannelBinding: ssl !== false && target.channelBinding !== 'disable',
    })
    /** What the connection is waiting for, if not for the server. */
    let awaited: string | undefined
    const password = async (): Promise<string> => {
      awaited = source!.name
      return (this.#secret = await source!.read().finally(() => (awaited = undefined)))
    }
    // Not in its config, where the parts of the URL take precedence.
    if (source !== undefined) Object.assign(client, { password })
    if (target.hostaddr !== undefined) client.host = target.hostaddr
    restrictAuthentication(client, target)

    const connect = async (): Promise<void> => {
      if (certificates !== undefined) {
        awaited = 'the files of storage.postgres.tls'
        await certificates.refresh()
        awaited = undefined
        // A destroyed socket would connect all the same.
        if (client.connection.stream.destroyed) return
        const isNamed = target.hostaddr !== undefined && /^[^/:]*[a-z][^:]*$/i.test(this.#host)
        Object.assign(ssl, isNamed && { servername: this.#host }, certificates.optionsFor(this.#host))
      }
      await connectUntraced(client)
    }
    const explain = (error: unknown): string => {
      if (awaited !== undefined) return `${this.describe(error)}, while waiting for ${awaited}`
      const problem = certificates?.problem
      const stale = problem === undefined ? '' : `. Earlier certificates were used, because of: ${problem}`
      // An older server takes the handshake for a malformed packet, and closes the connection.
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
    // Replacing a password that is also the name of the user or the database would reveal it.
    const secret = this.#secret
    const isSecret = secret !== undefined && !`${this.#user}@${this.address}`.includes(secret)
    return isSecret ? text.replaceAll(secret, '***') : text
  }
}

/** Refuses parameters that this `pg` would not honour. */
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
