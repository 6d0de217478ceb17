/** Assembles a client, once `connect` has checked its arguments. A process that only opens a node does not load this module. */
import { systemPorts } from '../system/system-ports.ts'
import { type Dialer, EndpointClient } from './client.ts'
import { ReadSpread } from './read-spread.ts'
import { type RemoteMethodsParts, remoteMethods } from './remote-methods.ts'
import { RemoteStore } from './remote-store.ts'

export interface ClientParts extends Pick<RemoteMethodsParts, 'builtins' | 'use' | 'createLog'> {
  readonly dialer: Dialer
  /** One for each endpoint of `dialer`, if eventual reads are spread over them. */
  readonly readDialers: readonly Dialer[]
  readonly token: string | undefined
  /** How long the node may take to answer the first time. */
  readonly timeoutMs: number
}

export async function openClient(parts: ClientParts): Promise<RemoteStore> {
  const { dialer, readDialers, token, timeoutMs, builtins, use, createLog } = parts
  const client = new EndpointClient(dialer, systemPorts)
  try {
    const hello = await client.hello(timeoutMs)
    if (readDialers.length > 1) {
      const readers = readDialers.map((one) => new EndpointClient(one, systemPorts, client))
      client.spread = new ReadSpread(client, readers)
    }
    const methods = remoteMethods(() => hello, { ...systemPorts, builtins, use, createLog })
    return new RemoteStore(client, hello, token === undefined ? {} : { token }, methods)
  } catch (error) {
    await client.close()
    throw error
  }
}
