/**
 * Opens connections in the simulated network that tests use in place of TCP (memory-network.ts).
 *
 * On a real connection, each node sends a "hello", which says who it is and how far its log goes, and each decides
 * whether to admit the other. Tests should meet the same decisions, so this file calls the same `checkPeer` as TCP
 * does. But it exchanges no bytes. One simulated message travels from the node that connects (the dialler) to the node
 * that listens. On its arrival, both sides decide in one step. A second message carries the result back.
 *
 * An endpoint is one node's transport, and a session is an open connection. A "run" is one start of a node, so a
 * restarted node has the same id but a new `runId`.
 */
import type { Hello, HandshakeInfo } from '../../engine/ports.ts'
import type { NodeId } from '../../core/raft/types.ts'
import { checkPeer } from './handshake.ts'
import type { Refusal } from './hello.ts'
import { idOf } from '../../engine/helpers/address.ts'
import { type MemoryNetwork, type MemorySession, otherEnd, type MemoryEndpoint } from './memory-network.ts'

type HandshakeOutcome = { readonly session: MemorySession } | { readonly refusal: Refusal }

/**
 * Connects to `address`. Resolves with the session or the refusal, or with undefined if nothing listens there. If a cut
 * link swallows the request or the response, the promise stays pending, so the caller needs its own timeout.
 *
 * @param expected the node that must answer. Undefined if the dialler knows only the address.
 */
export function dial(
  dialler: MemoryEndpoint,
  address: string,
  expected: NodeId | undefined,
  network: MemoryNetwork,
): Promise<HandshakeOutcome | undefined> {
  // The network applies cuts and delays by node id, so find the id that belongs to the address. If nothing listens
  // there, use the expected node. Its machine would refuse the connection, and that refusal too must be lost if the
  // link to the machine is cut.
  const to = network.at(address)?.id ?? expected ?? address
  return new Promise((resolve) => {
    const back = (outcome: HandshakeOutcome | undefined): void =>
      network.deliver(to, dialler.id, 'control', () => resolve(outcome), 'news')
    const arrive = (): void => {
      if (network.hasLeft(dialler)) return
      const listener = network.at(address)
      back(listener === undefined ? undefined : handshake(dialler, listener, expected, network))
    }
    network.deliver(dialler.id, to, 'control', arrive, 'news')
  })
}

/** Lets each side admit or refuse the other, the listener first. If both agree, gives the new session to both. */
function handshake(
  dialler: MemoryEndpoint,
  listener: MemoryEndpoint,
  expected: NodeId | undefined,
  network: MemoryNetwork,
): HandshakeOutcome {
  const hellos = new Map<MemoryEndpoint, Hello>(
    [dialler, listener].map((endpoint) => [endpoint, endpoint.hello()]),
  )
  const members = new Map<MemoryEndpoint, boolean>()
  for (const endpoint of [listener, dialler]) {
    const peerEndpoint = endpoint === dialler ? listener : dialler
    const hello = hellos.get(peerEndpoint)!
    const peer: HandshakeInfo = {
      id: peerEndpoint.id,
      hello,
      dialled: endpoint === dialler,
      expected: endpoint === dialler ? expected : undefined,
      byAddress: expected === undefined,
      // To notice lost data, `checkPeer` compares the end of the peer's log, from its hello, with the entries that the
      // peer has acknowledged. Over TCP, a hello can be out of date when it arrives, so it needs an older value of
      // `acknowledged`. Here both hellos were made just now, so the current value is right.
      acknowledged: endpoint.handlers.acknowledged(),
      otherRuns: otherRunsAt(endpoint, peerEndpoint.id, hello.runId),
    }
    // Tell the listener which node the dialler wants, so that it can refuse if it is another node.
    const expectedId = endpoint === listener ? (expected ?? '') : ''
    const result = checkPeer(hellos.get(endpoint)!, peer, expectedId, endpoint.handlers)
    if ('refuse' in result) {
      const { refuse: reason, ...explanation } = result
      endpoint.report({
        kind: 'refused',
        peer: peerEndpoint.id,
        address: hello.address,
        reason,
        ...explanation,
      })
      const { address } = hellos.get(endpoint)!
      peerEndpoint.report({ kind: 'refusedBy', peer: endpoint.id, address, reason, ...explanation })
      return { refusal: { reason, ...explanation } }
    }
    members.set(endpoint, result.accept === 'member')
  }
  const session: MemorySession = { dialler, listener, hellos, members, isOpen: true, calls: 0 }
  for (const endpoint of [dialler, listener]) {
    endOlderRuns(session, endpoint, network)
    endpoint.sessions.add(session)
  }
  return { session }
}

/** Ends the connections of `endpoint` to other runs of the node that it has just admitted in `session`. */
function endOlderRuns(session: MemorySession, endpoint: MemoryEndpoint, network: MemoryNetwork): void {
  const newNode = otherEnd(session, endpoint)
  for (const older of endpoint.sessions) {
    const end = otherEnd(older, endpoint)
    if (end.id !== newNode.id) continue
    if (older.hellos.get(end)!.runId !== session.hellos.get(newNode)!.runId) network.end(older)
  }
}

/**
 * Lists the runs of the node `id`, other than `runId`, that are connected to `endpoint`. If two runs of one node are
 * alive at once, its data directory was copied. The simulation has no pings that would show whether a run is alive, so
 * `heardAgoMs` is always 0.
 */
function otherRunsAt(endpoint: MemoryEndpoint, id: NodeId, runId: string): HandshakeInfo['otherRuns'] {
  const runs = [...endpoint.sessions]
    .filter(({ isOpen }) => isOpen)
    .map((session) => session.hellos.get(otherEnd(session, endpoint))!)
    .filter((hello) => idOf(hello) === id && hello.runId !== runId)
    .map((hello) => hello.runId)
  return [...new Set(runs)].map((otherRunId) => ({ runId: otherRunId, heardAgoMs: 0 }))
}
