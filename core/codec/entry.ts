/**
 * Turns Raft's records into bytes and back, so that they can be stored and sent. Disk and network use the same bytes.
 * The records, whose types are in core/raft/types.ts, are:
 *
 * - An entry of the replicated log.
 * - A membership, which lists the nodes of the cluster and says which of them vote.
 * - A hard state, which holds the term and the vote that a node must remember across a crash.
 * - A snapshot's metadata, which names the last entry that the snapshot covers.
 *
 * Each of these begins with its own format number, so that a node that finds a newer format stops before it applies
 * anything. A "varint" is an integer in as few bytes as it needs. A list is written as its length and then its items.
 * See docs/internals/disk-format.md.
 */
import { MalformedError, NewerFormatError, type Reader, type Writer, unknownFormat } from './bytes.ts'
import type {
  Entry,
  EntryKind,
  HardState,
  MemberInfo,
  Membership,
  SnapshotMeta,
  TermStart,
  WallMark,
} from '../raft/types.ts'

const FORMAT = 1

/** An entry's kind is stored as its position in this list, so the order must not change. */
const ENTRY_KINDS: readonly EntryKind[] = ['noop', 'commands', 'membership']
const NO_BYTES = new Uint8Array(0)

/** Reads the format number, and throws if it is not `FORMAT`. `recordName` names the record in the error message. */
function readFormat(reader: Reader, recordName: string): void {
  const at = reader.offset
  const format = reader.u8()
  if (format !== FORMAT)
    throw unknownFormat(`expected ${recordName} format ${FORMAT}, found ${format}`, at, format, FORMAT)
}

export function writeEntry(writer: Writer, entry: Entry): void {
  writer.u8(FORMAT)
  writer.u8(ENTRY_KINDS.indexOf(entry.kind))
  writer.varint(entry.index)
  writer.varint(entry.term)
  writer.f64le(entry.clusterTime)
  writer.f64le(entry.wallTime)
  if (entry.membership !== undefined) {
    writeMembership(writer, entry.membership)
  } else if (entry.kind === 'commands') {
    writer.varint(entry.data.length)
    writer.bytes(entry.data)
  }
}

/** Reads one entry. Its `data` is a view of the reader's bytes, not a copy. Throws `MalformedError`. */
export function readEntry(reader: Reader): Entry {
  readFormat(reader, 'entry')
  const kindAt = reader.offset
  const kind = ENTRY_KINDS[reader.u8()]
  if (kind === undefined) throw new NewerFormatError('expected entry kind 0 to 2', kindAt)
  const index = reader.varint()
  const term = reader.varint()
  const clusterTime = reader.f64le()
  const wallTime = reader.f64le()
  const head = { index, term, kind, clusterTime, wallTime }
  if (kind === 'membership') return { ...head, data: NO_BYTES, membership: readMembership(reader) }
  return { ...head, data: kind === 'commands' ? reader.bytes(reader.varint()) : NO_BYTES }
}

export function writeMembership(writer: Writer, membership: Membership): void {
  writer.u8(FORMAT)
  for (const ids of [membership.voters, membership.outgoing, membership.learners, membership.removed]) {
    writer.varint(ids.length)
    for (const id of ids) writer.utf8(id)
  }
  const members = Object.entries(membership.members)
  writer.varint(members.length)
  for (const [id, { name, incarnation, address, staysLearner }] of members) {
    writer.utf8(id)
    writer.utf8(name)
    writer.utf8(incarnation)
    writer.utf8(address)
    writer.u8(staysLearner === true ? 1 : 0)
  }
}

function readIds(reader: Reader): string[] {
  const ids: string[] = []
  // The count needs no limit. Each id takes at least one byte, so with a wrong count the reader fails at the end of the
  // input before the list can exhaust the memory.
  for (let left = reader.varint(); left > 0; left--) ids.push(reader.utf8())
  return ids
}

function readMember(reader: Reader): MemberInfo {
  const member = { name: reader.utf8(), incarnation: reader.utf8(), address: reader.utf8() }
  const at = reader.offset
  const mark = reader.u8()
  if (mark > 1) throw new MalformedError(`expected 0 or 1 after a member, found ${mark}`, at)
  return mark === 1 ? { ...member, staysLearner: true } : member
}

export function readMembership(reader: Reader): Membership {
  readFormat(reader, 'membership')
  const voters = readIds(reader)
  const outgoing = readIds(reader)
  const learners = readIds(reader)
  const removed = readIds(reader)
  const members: [string, MemberInfo][] = []
  for (let left = reader.varint(); left > 0; left--) {
    const id = reader.utf8()
    members.push([id, readMember(reader)])
  }
  return { voters, outgoing, learners, members: Object.fromEntries(members), removed }
}

/** The bits of the byte that says which optional fields of a hard state follow: `votedFor` and `wallMark`. */
const HAS_VOTE = 1
const HAS_MARK = 2

export function writeHardState(writer: Writer, { term, votedFor, wallMark }: HardState): void {
  writer.u8(FORMAT)
  writer.varint(term)
  writer.u8((votedFor === null ? 0 : HAS_VOTE) + (wallMark === undefined ? 0 : HAS_MARK))
  if (votedFor !== null) writer.utf8(votedFor)
  if (wallMark === undefined) return
  writer.f64le(wallMark.offsetMs)
  writer.varint(wallMark.term)
}

export function readHardState(reader: Reader): HardState {
  readFormat(reader, 'hard state')
  const term = reader.varint()
  const at = reader.offset
  const has = reader.u8()
  if (has > HAS_VOTE + HAS_MARK) throw new MalformedError('expected 0 to 3 before a vote', at)
  const votedFor = (has & HAS_VOTE) === 0 ? null : reader.utf8()
  return (has & HAS_MARK) === 0 ? { term, votedFor } : { term, votedFor, wallMark: readWallMark(reader) }
}

/** Reads the offset between the node's wall clock and the cluster's clock, and the term in which it was measured. */
function readWallMark(reader: Reader): WallMark {
  const at = reader.offset
  const offsetMs = reader.f64le()
  if (!Number.isFinite(offsetMs)) throw new MalformedError(`expected a time, found ${offsetMs}`, at)
  return { offsetMs, term: reader.varint() }
}

/**
 * Writes a list that describes the first entry of each of several terms. Nodes compare these lists to detect logs with
 * different histories. The list has no format number of its own.
 */
export function writeTermStarts(writer: Writer, starts: readonly TermStart[]): void {
  writer.varint(starts.length)
  for (const { index, term, clusterTime, wallTime } of starts) {
    writer.varint(index)
    writer.varint(term)
    writer.f64le(clusterTime)
    writer.f64le(wallTime)
  }
}

/**
 * Reads what `writeTermStarts` wrote. Throws `MalformedError` unless indexes and terms ascend, and times are finite.
 */
export function readTermStarts(reader: Reader): TermStart[] {
  const starts: TermStart[] = []
  for (let left = reader.varint(); left > 0; left--) {
    const at = reader.offset
    const [index, term] = [reader.varint(), reader.varint()]
    const [clusterTime, wallTime] = [reader.f64le(), reader.f64le()]
    const before = starts.at(-1) ?? { index: 0, term: 0 }
    if (index <= before.index || term <= before.term) {
      const expected = `the start of a term after entry ${before.index} of term ${before.term}`
      throw new MalformedError(`expected ${expected}, found entry ${index} of term ${term}`, at)
    }
    if (!Number.isFinite(clusterTime) || !Number.isFinite(wallTime))
      throw new MalformedError(`expected two times, found ${clusterTime} and ${wallTime}`, at)
    starts.push({ index, term, clusterTime, wallTime })
  }
  return starts
}

export function writeSnapshotMeta(writer: Writer, meta: SnapshotMeta): void {
  writer.u8(FORMAT)
  writer.varint(meta.index)
  writer.varint(meta.term)
  writer.f64le(meta.clusterTime)
  writer.f64le(meta.wallTime)
  writeMembership(writer, meta.membership)
}

export function readSnapshotMeta(reader: Reader): SnapshotMeta {
  readFormat(reader, 'snapshot meta')
  return {
    index: reader.varint(),
    term: reader.varint(),
    clusterTime: reader.f64le(),
    wallTime: reader.f64le(),
    membership: readMembership(reader),
  }
}
