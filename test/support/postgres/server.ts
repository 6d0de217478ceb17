/** A PostgreSQL server that a test can crash, restart, replicate and promote. */
import { execFile } from 'node:child_process'
import { appendFileSync, existsSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import pg from 'pg'
import { createAuthority } from '../certificates.ts'
import { freePorts } from '../ports.ts'
import { until } from '../until.ts'
import { Daemon } from './daemon.ts'
import { PASSWORD, urlOf } from './login.ts'

export interface PostgresOptions {
  /** For postgresql.conf. All others have PostgreSQL's defaults, so commits are durable. */
  readonly settings?: Readonly<Record<string, string | number>> | undefined
  /** Also accepts TLS, with a certificate for `localhost` and not for 127.0.0.1. */
  readonly tls?: boolean | undefined
}

/** A new server on 127.0.0.1 with the empty database `app`. */
export function startPostgres(options: PostgresOptions = {}): Promise<PostgresServer> {
  return PostgresServer.create(options)
}

/** Creates the data directory. In a run of scripts/test.ts, later servers copy that of the first, which is 15 times cheaper. */
async function initialize(daemon: Daemon): Promise<void> {
  const data = join(daemon.dir, 'data')
  const run = process.env['TEST_RUN_DIR']
  const template = run === undefined ? undefined : join(run, 'postgres')
  // Unlike fs.cp, it keeps the owner.
  const copy = (from: string, to: string): Promise<unknown> => promisify(execFile)('cp', ['-a', from, to])
  if (template !== undefined && existsSync(template)) return void (await copy(template, data))
  const account = ['-U', 'admin', '-A', 'scram-sha-256', '--pwfile', daemon.write('password', PASSWORD)]
  await daemon.run('initdb', ['-D', 'data', '--no-sync', '--locale=C', '-E', 'UTF8', ...account])
  if (template === undefined) return
  const draft = `${template}.${basename(daemon.dir)}`
  await copy(data, draft)
  // It fails if another server was faster.
  await rename(draft, template).catch(() => undefined)
}

async function queryOnce<Row>(url: string, text: string, values?: readonly unknown[]): Promise<Row[]> {
  const client = new pg.Client({ connectionString: url, ssl: false })
  // The query rejects with the same error.
  client.on('error', () => undefined)
  try {
    await client.connect()
    return (await client.query(text, values && [...values])).rows as Row[]
  } finally {
    await client.end()
  }
}

export class PostgresServer implements AsyncDisposable {
  /** The same after a restart. */
  readonly port: number
  /** Of the role `app`, which owns the database and is no superuser. */
  readonly url: string
  /** Of the superuser, for the same database. */
  readonly adminUrl: string
  readonly password = PASSWORD
  /** With `tls`: the certificate of the authority as PEM text, and a file with it. */
  readonly ca: string | undefined
  readonly caFile: string | undefined
  /** SIGQUIT is PostgreSQL's immediate shutdown. */
  readonly #daemon = new Daemon('SIGQUIT')
  readonly #standbys: PostgresServer[] = []

  private constructor(port: number, ca: string | undefined) {
    this.port = port
    this.url = urlOf(port)
    this.adminUrl = urlOf(port, 'admin')
    this.ca = ca
    this.caFile = ca === undefined ? undefined : this.#daemon.write('ca.pem', ca)
  }

  static async create({ settings, tls = false }: PostgresOptions): Promise<PostgresServer> {
    const authority = tls ? createAuthority('PostgreSQL tests') : undefined
    const [port] = await freePorts(1)
    const server = new PostgresServer(port!, authority?.cert)
    const daemon = server.#daemon
    try {
      await initialize(daemon)
      if (authority !== undefined) {
        const { cert, key } = authority.issueForHost('localhost')
        daemon.write('data/server.crt', cert)
        daemon.write('data/server.key', key)
      }
      server.#append('postgresql.conf', {
        listen_addresses: '127.0.0.1',
        unix_socket_directories: '',
        ssl: tls ? 'on' : 'off',
        // A standby finds its primary again soon after a restart.
        wal_retrieve_retry_interval: '100ms',
        ...settings,
      })
      await server.start()
      await server.#maintain(`CREATE ROLE app LOGIN PASSWORD '${PASSWORD}'`)
      await server.#maintain('CREATE DATABASE app OWNER app')
      return server
    } catch (error) {
      await server.close()
      throw error
    }
  }

  /** Of the postmaster, while it runs. */
  get pid(): number {
    return this.#daemon.pid!
  }

  /** The server's output. */
  log(): string {
    return this.#daemon.log
  }

  /** Runs a statement as the superuser in the database `app`, on a connection of its own. */
  query<Row = Record<string, unknown>>(text: string, values?: readonly unknown[]): Promise<Row[]> {
    return queryOnce(this.adminUrl, text, values)
  }

  /** Changes settings that need no restart; null resets one. Resolves when new sessions have them. */
  async configure(settings: Readonly<Record<string, string | number | null>>): Promise<void> {
    for (const [name, value] of Object.entries(settings)) {
      const literal = value === null ? 'DEFAULT' : pg.escapeLiteral(String(value))
      await this.query(`ALTER SYSTEM SET ${name} = ${literal}`)
    }
    const [reload] = await this.query<{ at: string }>('SELECT now()::text AS at, pg_reload_conf()')
    await until('the settings are loaded', () => this.#holds('pg_conf_load_time() >= $1', [reload!.at]))
  }

  /** Terminates all sessions of the role `app`. */
  async resetConnections(): Promise<void> {
    await this.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'")
  }

  /** Ends without a checkpoint, so the next start recovers from the WAL. */
  crash(): Promise<void> {
    return this.#daemon.stop()
  }

  /** Crashes, and removes its directory. Its standbys continue. */
  discard(): Promise<void> {
    return this.#daemon.close()
  }

  /** A fast, orderly shutdown. */
  stop(): Promise<void> {
    return this.#daemon.stop('SIGINT')
  }

  /** Resolves when it accepts connections. */
  start(): Promise<void> {
    const args = ['-D', 'data', '-p', String(this.port)]
    return this.#daemon.start('postgres', args, () => this.#maintain('SELECT 1'))
  }

  /** A standby that is streaming when this resolves. It is closed with this server. */
  async standby({ synchronous = false }: { readonly synchronous?: boolean } = {}): Promise<PostgresServer> {
    const [port] = await freePorts(1)
    const standby = new PostgresServer(port!, this.ca)
    this.#standbys.push(standby)
    const name = `standby_${port}`
    const source = `${this.adminUrl}?application_name=${name}`
    await standby.#daemon.run('pg_basebackup', ['-D', 'data', '-d', source, '-c', 'fast', '--no-sync'])
    standby.#daemon.write('data/standby.signal', '')
    // After a promotion it would wait for the standbys of this server.
    standby.#append('postgresql.auto.conf', { primary_conninfo: source, synchronous_standby_names: '' })
    await standby.start()
    if (synchronous) await this.configure({ synchronous_standby_names: name })
    const isStreaming = `EXISTS (SELECT FROM pg_stat_replication
      WHERE application_name = $1 AND state = 'streaming' AND sync_state = $2)`
    await until('the standby streams', () => this.#holds(isStreaming, [name, synchronous ? 'sync' : 'async']))
    return standby
  }

  /** On a standby: it receives nothing more, and becomes stale. */
  async stopReplication(): Promise<void> {
    await this.configure({ primary_conninfo: '' })
    await until('replication has ended', () => this.#holds('NOT EXISTS (SELECT FROM pg_stat_wal_receiver)'))
  }

  /** On a standby. Resolves when it accepts writes. */
  async promote(): Promise<void> {
    await this.query('SELECT pg_promote(false)')
    await until('the standby is promoted', () => this.#holds('NOT pg_is_in_recovery()'))
  }

  /** Ends the server and its standbys, and removes their directories. */
  async close(): Promise<void> {
    await Promise.all([this.#daemon.close(), ...this.#standbys.map((standby) => standby.close())])
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Runs a statement in the database that exists from the start. */
  #maintain(text: string): Promise<unknown> {
    return queryOnce(urlOf(this.port, 'admin', 'postgres'), text)
  }

  async #holds(condition: string, values?: readonly unknown[]): Promise<boolean> {
    const [row] = await this.query<{ holds: boolean }>(`SELECT ${condition} AS holds`, values)
    return row!.holds
  }

  #append(file: string, settings: Readonly<Record<string, string | number>>): void {
    const lines = Object.entries(settings).map(
      ([name, value]) => `${name} = '${String(value).replaceAll("'", "''")}'\n`,
    )
    appendFileSync(join(this.#daemon.dir, 'data', file), lines.join(''))
  }
}
