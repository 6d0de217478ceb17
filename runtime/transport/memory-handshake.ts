/** Dialling in the memory network: the request, the handshake, and the response. */
import type { Hello, HandshakeInfo } from '../../engine/ports.ts'
import type { NodeId } from '../../core/raft/types.ts'
import { checkPeer } from './handshake.ts'
import type { Refusal } from './hello.ts'
import { idOf } from '../../engine/helpers/address.ts'
import { type MemoryNetwork, type MemorySession, otherEnd, type MemoryEndpoint } from './memory-network.ts'

type HandshakeOutcome = { readonly session: MemorySession } | { readonly refusal: Refusal }

/** Undefined: nothing listens there. Never resolves when a link is cut. */
export function dial(
  dialler: MemoryEndpoint,
  address: string,
  expected: NodeId | undefined,
  network: MemoryNetwork,
): Promise<HandshakeOutcome | undefined> {
  // Without a listener the machine itself refuses; its links are those of the expected node.
  const to = network.at(address)?.id ?? expected ?? address
  return new Promise((resolve) => {
    const back = (found: HandshakeOutcome | undefined): void =>
      network.deliver(to, dialler.id, 'control', () => resolve(found), 'news')
    const arrive = (): void => {
      if (network.hasLeft(dialler)) return
      const listener = network.at(address)
      back(listener === undefined ? undefined : handshake(dialler, listener, expected, network))
    }
    network.deliver(dialler.id, to, 'control', arrive, 'news')
  })
}

/** Each side admits or refuses the other, first the one that was dialled. */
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
    const other = endpoint === dialler ? listener : dialler
    const hello = hellos.get(other)!
    const peer: HandshakeInfo = {
      id: other.id,
      hello,
      dialled: endpoint === dialler,
      expected: endpoint === dialler ? expected : undefined,
      byAddress: expected === undefined,
      // Both hellos are current.
      acknowledged: endpoint.handlers.acknowledged(),
      otherRuns: otherRunsAt(endpoint, other.id, hello.runId),
    }
    const expectedId = endpoint === listener ? (expected ?? '') : ''
    const result = checkPeer(hellos.get(endpoint)!, peer, expectedId, endpoint.handlers)
    if ('refuse' in result) {
      const { refuse: reason, ...why } = result
      endpoint.report({ kind: 'refused', peer: other.id, address: hello.address, reason, ...why })
      const { address } = hellos.get(endpoint)!
      other.report({ kind: 'refusedBy', peer: endpoint.id, address, reason, ...why })
      return { refusal: { reason, ...why } }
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

/** An admitted new run ends the connections of the previous one. */
function endOlderRuns(session: MemorySession, endpoint: MemoryEndpoint, network: MemoryNetwork): void {
  const newNode = otherEnd(session, endpoint)
  for (const older of endpoint.sessions) {
    const end = otherEnd(older, endpoint)
    if (end.id !== newNode.id) continue
    if (older.hellos.get(end)!.runId !== session.hellos.get(newNode)!.runId) network.end(older)
  }
}

function otherRunsAt(endpoint: MemoryEndpoint, id: NodeId, runId: string): HandshakeInfo['otherRuns'] {
  const runs = [...endpoint.sessions]
    .filter(({ isOpen }) => isOpen)
    .map((session) => session.hellos.get(otherEnd(session, endpoint))!)
    .filter((hello) => idOf(hello) === id && hello.runId !== runId)
    .map((hello) => hello.runId)
  return [...new Set(runs)].map((other) => ({ runId: other, heardAgoMs: 0 }))
}
