/**
 * A server with a synchronous standby behind PgBouncer, which can fail over between two statements of a client. The client
 * keeps its connection and sees no error: its next statement runs on the other server.
 */
import pg from 'pg'
import { until } from '../until.ts'
import { PASSWORD } from './login.ts'
import { type PgBouncer, startPgBouncer } from './pgbouncer.ts'
import { type PostgresProxy, startProxy } from './proxy.ts'
import { type PostgresServer, startPostgres } from './server.ts'

/** A failed statement in the log of a server, unless its SQLSTATE is of a lost connection, a cancellation, a lock timeout or a `raise`. */
export const UNEXPECTED_ERROR = /^.*\] (?!08|57|55P03|P0001)\w{5} ERROR: .*$/m

export async function startPooledPair(): Promise<PooledPair> {
  const pair = new PooledPair()
  try {
    await pair.start()
    return pair
  } catch (error) {
    await pair.close()
    throw error
  }
}

export class PooledPair {
  primary!: PostgresServer
  standby!: PostgresServer
  /** The address of the primary, which a failover moves. */
  address!: PostgresProxy
  /** In front of PgBouncer. */
  gate!: PostgresProxy
  #bouncer!: PgBouncer
  #first: PostgresServer | undefined
  #password = PASSWORD

  async start(): Promise<void> {
    this.primary = this.#first = await startPostgres({ settings: { log_line_prefix: '%m [%p] %e ' } })
    await this.addStandby()
    this.address = await startProxy(this.primary)
    this.#bouncer = await startPgBouncer(this.address)
    this.gate = await startProxy(this.#bouncer)
  }

  /** Needed again after a failover. Does nothing while there is a standby. */
  async addStandby(): Promise<void> {
    if (this.standby !== undefined && this.standby !== this.primary) return
    this.standby = await this.primary.standby({ synchronous: true })
  }

  /** The standby has all commits up to now, and gets no later one. */
  async freezeStandby(): Promise<void> {
    await this.primary.query(`select pg_logical_emit_message(true, '', '')`)
    await this.standby.stopReplication()
  }

  /** Of the role `app`, on the servers and in PgBouncer. Open connections continue. */
  async changePassword(password: string): Promise<void> {
    await this.primary.query(`ALTER ROLE app PASSWORD ${pg.escapeLiteral(password)}`)
    this.#bouncer.changePassword(password)
    this.#password = password
  }

  /** Resolves when PgBouncer serves from the promoted standby. */
  async failOver(): Promise<void> {
    await this.primary.discard()
    await this.standby.promote()
    await this.moveAddress()
  }

  /** The last step of a failover, after the promotion. */
  async moveAddress(): Promise<void> {
    this.primary = this.standby
    this.address.retarget(this.primary)
    this.address.reset()
    await until('PgBouncer has reconnected', async () => {
      const connectionString = this.#bouncer.url.replace(PASSWORD, this.#password)
      const client = new pg.Client({ connectionString, ssl: false }).on('error', () => undefined)
      const answered = client.connect().then(() => client.query('select 1'))
      const result = await answered.catch(() => undefined)
      await client.end()
      return result
    })
  }

  async close(): Promise<void> {
    await Promise.all(
      [this.gate, this.#bouncer, this.address, this.#first].map(async (part) => part?.close()),
    )
  }
}
