/** PgBouncer in transaction mode. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { freePorts } from '../ports.ts'
import { Daemon } from './daemon.ts'
import { PASSWORD, urlOf } from './login.ts'

export interface PgBouncer extends AsyncDisposable {
  readonly port: number
  /** Of the role `app`. */
  readonly url: string
  log(): string
  /** Changes the password of `app`, for clients and for the server. Takes effect soon after. */
  changePassword(password: string): void
  close(): Promise<void>
}

/** @param target a server or a proxy. */
export async function startPgBouncer(
  target: { readonly port: number },
  { poolSize = 4 }: { readonly poolSize?: number } = {},
): Promise<PgBouncer> {
  const [port] = (await freePorts(1)) as [number]
  const daemon = new Daemon('SIGKILL')
  const writeUsers = (password: string): string => daemon.write('users.txt', `"app" "${password}"\n`)
  // With round robin, consecutive transactions of a client get different sessions, which exposes any session state.
  const config = `[databases]
app = host=127.0.0.1 port=${target.port}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = ${writeUsers(PASSWORD)}
pool_mode = transaction
default_pool_size = ${poolSize}
max_client_conn = 500
server_round_robin = 1
server_login_retry = 1
`
  const close = (): Promise<void> => daemon.close()
  try {
    await daemon.start('pgbouncer', [daemon.write('pgbouncer.ini', config)], async () => {
      const socket = connect(port, '127.0.0.1')
      await once(socket, 'connect').finally(() => socket.destroy())
    })
  } catch (error) {
    await close()
    throw error
  }
  const changePassword = (password: string): void => {
    writeUsers(password)
    process.kill(daemon.pid!, 'SIGHUP')
  }
  return {
    port,
    url: urlOf(port),
    log: () => daemon.log,
    changePassword,
    close,
    [Symbol.asyncDispose]: close,
  }
}
