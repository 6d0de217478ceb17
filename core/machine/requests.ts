/**
 * Makes sure that a retried write is applied only once. A caller that gets no answer cannot know whether its write took
 * effect, so it sends the write again with the same request id. The request table remembers the ids that have taken
 * effect, with their results. apply.ts answers a retry from this table. This follows section 6.3 of the Raft thesis,
 * but by request id instead of by client session. An id is remembered for as long as the setting `requests.keepMs`
 * says.
 *
 * The table is a space, a set of keys in the replicated state, so it is the same on every node and is part of
 * snapshots. Each request is one key:
 * - The key consists of the actor (the authenticated caller) and the request id.
 * - The value holds the result and a fingerprint of the call, which reveals an id that is reused for another write.
 * - The key's deadline is the time at which the id expires. An expired key is called "due".
 *
 * When the table is full, writes with new ids are refused. No id is removed early to make room, because a retry with
 * that id would then be applied twice.
 */
import { MalformedError, Reader, Writer } from '../codec/bytes.ts'
import { encodedOf } from '../codec/index.ts'
import type { CommandHeader } from './commands/command.ts'
import { dueAt, find, firstDue, insert, remove, valueAt } from './keyspace/keyspace.ts'
import type { Machine } from './machine.ts'
import { readResult, writeResult } from './commands/result-bytes.ts'
import type { CommandResult } from './commands/result.ts'

/**
 * How many expired ids are removed at most for each log entry, and for each new id. A new id adds one key and removes
 * up to two, so the removal keeps up with any rate of requests.
 */
const PER_ENTRY = 16
const PER_REQUEST = 2

export interface RecordedRequest {
  /** The fingerprint of the call that took effect. */
  readonly call: string
  readonly result: CommandResult
}

/** The stored result of a request; undefined when it has not taken effect, or its id has expired. */
export function findRequest(machine: Machine, header: CommandHeader): RecordedRequest | undefined {
  const { requests } = machine
  const slot = find(requests, keyOf(header))
  if (slot < 0 || dueAt(requests, slot, machine.clusterTime)) return undefined
  return unpackRequest(valueAt(requests, slot))
}

/** Whether the table has no room for a new id. Removes a few expired ids first, so this changes the state. */
export function pruneAndCheckFull(machine: Machine): boolean {
  removeDue(machine, PER_REQUEST)
  return machine.requests.count >= machine.settings['requests.max']
}

/** Stores the result of a request that has taken effect. Replaces an expired record of the same id, if there is one. */
export function remember(machine: Machine, header: CommandHeader, result: CommandResult): void {
  const { requests, clusterTime, settings, revision } = machine
  const key = keyOf(header)
  const old = find(requests, key)
  if (old >= 0) remove(requests, old)
  const value = encodedOf(packRequest(header.call, result))
  insert(requests, key, value, revision, clusterTime + settings['requests.keepMs'])
}

/** Removes a few expired ids. Called for every log entry, so that the table also empties when no new ids arrive. */
export function removeExpired(machine: Machine): void {
  removeDue(machine, PER_ENTRY)
}

function removeDue(machine: Machine, limit: number): void {
  const { requests, clusterTime } = machine
  for (let left = limit; left > 0; left--) {
    const slot = firstDue(requests, clusterTime)
    if (slot < 0) return
    remove(requests, slot)
  }
}

/** The length prefix prevents two pairs of actor and id from having the same key. */
const keyOf = ({ actor = '', requestId }: CommandHeader): string => `${actor.length}:${actor}${requestId}`

/**
 * Encodes the fingerprint and the result as a string with one character per byte. Stored as a value, such a string
 * takes only a few bytes more than its content.
 */
function packRequest(call: string, result: CommandResult): string {
  const writer = new Writer(256)
  writer.utf8(call)
  writeResult(writer, result)
  return Buffer.from(writer.take()).toString('latin1')
}

function unpackRequest(packed: unknown): RecordedRequest {
  if (typeof packed !== 'string') throw new MalformedError('expected a remembered request', 0)
  const reader = new Reader(Buffer.from(packed, 'latin1'))
  const call = reader.utf8()
  const result = readResult(reader)
  reader.finish()
  return { call, result }
}
