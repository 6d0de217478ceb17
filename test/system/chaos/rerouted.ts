/**
 * A transport that reaches every peer through its own link: the log has the same addresses for all nodes, but
 * each node has other links. Messages and calls are unchanged.
 */
import type { PeerAddress, Transport } from '../../../engine/ports.ts'

/** From an address to the one that is really dialled. */
export type Routes = Readonly<Record<string, string>>

export function rerouted(transport: Transport, routes: Routes): Transport {
  const way = (address: string): string => routes[address] ?? address
  return {
    listen: (handlers) => transport.listen(handlers),
    setPeers: (peers: readonly PeerAddress[]) =>
      transport.setPeers(peers.map(({ id, address }) => ({ id, address: way(address) }))),
    reconnect: (id) => transport.reconnect(id),
    send: (to, message) => transport.send(to, message),
    call: (to, request, deadline) =>
      transport.call(typeof to === 'string' ? to : { address: way(to.address) }, request, deadline),
    stats: () => transport.stats(),
    close: () => transport.close(),
  }
}
