/** A message as text, for traces. */
import type { Packet } from './cluster.ts'

export function describePacket(packet: Packet): string {
  switch (packet.type) {
    case 'appendEntries': {
      const { prevIndex, entries } = packet
      const range = entries.length > 0 ? `${prevIndex + 1}..${prevIndex + entries.length}` : 'nothing'
      const terms = entries.length > 0 ? ` terms ${entries[0]!.term}..${entries.at(-1)!.term}` : ''
      return (
        `appendEntries term ${packet.term} after (${prevIndex}, ${packet.prevTerm}) ${range}${terms} ` +
        `commit ${packet.commitIndex} round ${packet.round}`
      )
    }
    case 'installSnapshot':
      return (
        `installSnapshot term ${packet.term} (${packet.meta.index}, ${packet.meta.term}) ` +
        `offset ${packet.offset}+${packet.data.length}${packet.done ? ' done' : ''}`
      )
    case 'preVote':
    case 'preVoteResult':
    case 'requestVote':
    case 'requestVoteResult':
    case 'appendEntriesResult':
    case 'installSnapshotResult':
    case 'timeoutNow':
    case 'removed':
    case 'readIndex':
    case 'readIndexResult': {
      const { type, ...rest } = packet
      return `${type} ${JSON.stringify(rest)}`
    }
  }
}
