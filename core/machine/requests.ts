/**
 * The request table: the request ids that have taken effect, with their results, so that a command is applied only
 * once when it is retried (section 6.3 of the Raft thesis, by id instead of by session). It is a space like any
 * other: the key is actor and id, the value the call's fingerprint and the result, the deadline the time at which the
 * id is removed.
 *
 * When the table is full, new ids are refused. No id is removed early: each is kept for as long as promised.
 */
import { MalformedError, Reader, Writer } from '../codec/bytes.ts'
import { encodedOf } from '../codec/index.ts'
import type { CommandHeader } from './commands/command.ts'
import { dueAt, find, firstDue, insert, remove, valueAt } from './keyspace/keyspace.ts'
import type { Machine } from './machine.ts'
import { readResult, writeResult } from './commands/result-bytes.ts'
import type { CommandResult } from './commands/result.ts'

/** How many expired ids are removed at each entry, and at each new id: twice as many as can be added. */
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

export function isFull(machine: Machine): boolean {
  removeDue(machine, PER_REQUEST)
  return machine.requests.count >= machine.settings['requests.max']
}

export function remember(machine: Machine, header: CommandHeader, result: CommandResult): void {
  const { requests, clusterTime, settings, revision } = machine
  const key = keyOf(header)
  const old = find(requests, key)
  if (old >= 0) remove(requests, old)
  const value = encodedOf(packRequest(header.call, result))
  insert(requests, key, value, revision, clusterTime + settings['requests.keepMs'])
}

/** Called for every entry, so that the table empties when no new ids arrive. */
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

/** As a string with one character per byte: stored as a value, it takes only three more bytes. */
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
