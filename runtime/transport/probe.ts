/**
 * Checks an address for peers, for commands that run no node: whether this process could listen there, and
 * whether another one does.
 */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { addressOf, hostToBind } from '../../engine/helpers/address.ts'
import { succeeds } from '../../engine/helpers/succeeds.ts'

/** Why this process cannot listen there; undefined when it just could. */
export function portProblem(address: string): Promise<string | undefined> {
  const { host, port } = addressOf(address, 'cluster.listen')
  const server = createServer()
  return new Promise((resolve) => {
    server.once('error', (error) => resolve(error.message))
    server.listen({ host: hostToBind(host), port, exclusive: true }, () =>
      server.close(() => resolve(undefined)),
    )
  })
}

/** Whether something accepts connections there, within `timeoutMs`; without a check of what it is. */
export async function takesConnections(address: string, timeoutMs: number): Promise<boolean> {
  const { host, port } = addressOf(address, 'address')
  const socket = connect({ host, port, timeout: timeoutMs })
  const timedOut = once(socket, 'timeout').then(() => Promise.reject(new Error('no answer in time')))
  return succeeds(Promise.race([once(socket, 'connect'), timedOut])).finally(() => socket.destroy())
}
