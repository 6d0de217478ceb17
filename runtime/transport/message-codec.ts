/**
 * Converts the Raft messages that nodes send each other to bytes and back. In Raft, the nodes elect a leader for a
 * numbered period, the "term". The leader then copies the entries of its log to the other nodes, or sends a snapshot of
 * the data to a node that is too far behind.
 *
 * An encoded message consists of a format number (1 byte), a type (1 byte), the term, and the fields of that type. Most
 * numbers are varints, which store seven bits in each byte. Clock readings are 8-byte floats in milliseconds.
 * (`clusterTime` is the time on the cluster's own clock, which each leader takes over from the previous one.) Log
 * entries have the same encoding as in the log (core/codec/entry.ts). core/raft/message.ts explains every field, and
 * docs/internals/wire-format.md describes the format.
 *
 * A malformed message must not crash a node (H96 in docs/internals/hazards.md). So reading checks what can be checked
 * from the bytes alone: lengths, ranges, that times are finite, and that entries are consecutive. The Raft code can
 * then assert these properties, because only a bug could still violate them.
 *
 * A leader's AppendEntries and InstallSnapshot messages may end with "term starts". A term start is the index, term and
 * clock readings of the first entry of a term. The leader lists them for the latest terms in its log, so that the
 * receiver can tell whether its own log has the same history. The list is the same in all messages of one term. So a
 * sender can send it once on a connection and then omit it, and `readMessage` fills it in again.
 */
import { assert, assertNever } from '../../core/base/assert.ts'
import { MalformedError, type Reader, type Writer } from '../../core/codec/bytes.ts'
import {
  readEntry,
  readSnapshotMeta,
  readTermStarts,
  writeEntry,
  writeSnapshotMeta,
  writeTermStarts,
} from '../../core/codec/entry.ts'
import type {
  AppendEntries,
  AppendEntriesResult,
  CampaignReason,
  InstallSnapshot,
  InstallSnapshotResult,
  Message,
  PreVote,
  RequestVote,
  RequestVoteResult,
} from '../../core/raft/message.ts'
import type { Entry, Index, SnapshotMeta, Term, TermStart } from '../../core/raft/types.ts'

const FORMAT = 1

/** The number that stands for each type on the wire. Add new types at the end, and never reuse a number. */
const TYPES = {
  preVote: 1,
  preVoteResult: 2,
  requestVote: 3,
  requestVoteResult: 4,
  appendEntries: 5,
  appendEntriesResult: 6,
  installSnapshot: 7,
  installSnapshotResult: 8,
  timeoutNow: 9,
  removed: 10,
} as const satisfies Record<Message['type'], number>

const TYPE_OF: ReadonlyMap<number, Message['type']> = new Map(
  Object.entries(TYPES).map(([type, number]) => [number, type as Message['type']]),
)
/** Why a node asks for votes. A reason is encoded as its position in this list. */
const REASONS: readonly CampaignReason[] = ['timeout', 'leaderLost', 'transfer']

// ---------------------------------------------------------------------------------------------- writing

/** Returns the term starts that a leader's message carries. Returns undefined for any other message. */
export const termStartsIn = (message: Message): readonly TermStart[] | undefined =>
  message.type === 'appendEntries' || message.type === 'installSnapshot' ? message.termStarts : undefined

/**
 * Encodes one message.
 *
 * @param omitsStarts leaves out the term starts, because the receiver has them already or cannot read them.
 */
export function writeMessage(writer: Writer, message: Message, omitsStarts = false): void {
  writeFields(writer, message)
  const starts = omitsStarts ? undefined : termStartsIn(message)
  if (starts !== undefined) writeTermStarts(writer, starts)
}

function writeFields(writer: Writer, message: Message): void {
  writer.u8(FORMAT)
  writer.u8(TYPES[message.type])
  writer.varint(message.term)
  switch (message.type) {
    case 'preVote':
      writer.varint(message.round)
      return writeCandidate(writer, message)
    case 'preVoteResult':
      writer.varint(message.round)
      return writeFlag(writer, message.granted)
    case 'requestVote':
      return writeCandidate(writer, message)
    case 'requestVoteResult':
      return writeVoteResult(writer, message)
    case 'appendEntries':
      return writeAppendEntries(writer, message)
    case 'appendEntriesResult':
      return writeAppendResult(writer, message)
    case 'installSnapshot':
      return writeInstallSnapshot(writer, message)
    case 'installSnapshotResult':
      writer.varint(message.snapshotIndex)
      writer.varint(message.offset)
      writeFlag(writer, message.gap)
      return writer.varint(message.matchIndex)
    case 'timeoutNow':
      return
    case 'removed':
      return writer.varint(message.index)
    default:
      assertNever(message)
  }
}

function writeFlag(writer: Writer, flag: boolean): void {
  writer.u8(flag ? 1 : 0)
}

/** Writes what a node says when it asks for votes: where its log ends, and why it wants an election. */
function writeCandidate(writer: Writer, message: PreVote | RequestVote): void {
  writer.varint(message.lastIndex)
  writer.varint(message.lastTerm)
  writer.u8(REASONS.indexOf(message.reason))
}

/** A voter may have no estimate of the cluster's clock, so a flag says whether `clusterTime` follows. */
function writeVoteResult(writer: Writer, vote: RequestVoteResult): void {
  const { granted, clusterTime, clockTerm, isUncertain } = vote
  writeFlag(writer, granted)
  writeFlag(writer, clusterTime !== null)
  if (clusterTime !== null) writer.f64le(clusterTime)
  writer.varint(clockTerm)
  writeFlag(writer, isUncertain)
}

function writeAppendEntries(writer: Writer, message: AppendEntries): void {
  writer.varint(message.prevIndex)
  writer.varint(message.prevTerm)
  writer.varint(message.commitIndex)
  writer.varint(message.round)
  writer.f64le(message.clusterTime)
  writer.varint(message.entries.length)
  for (const entry of message.entries) writeEntry(writer, entry)
}

/**
 * Writes a follower's answer to an AppendEntries. `round` repeats the number of the leader's heartbeat, `promiseMs`
 * says for how long the follower will grant no votes, and `roomBytes` is the space left on its disk.
 *
 * The last three fields are present only if the follower has refused, because it lacks the entry that comes before the
 * ones sent. They tell the leader where in its log to try next.
 */
function writeAppendResult(writer: Writer, message: AppendEntriesResult): void {
  const { round, matchIndex, receivedIndex, refusal, promiseMs, roomBytes } = message
  writer.varint(round)
  writer.varint(promiseMs)
  writer.varint(roomBytes)
  writer.varint(matchIndex)
  writer.varint(receivedIndex)
  writeFlag(writer, refusal !== null)
  if (refusal === null) return
  writer.varint(refusal.prevIndex)
  writer.varint(refusal.hintIndex)
  writer.varint(refusal.hintTerm)
}

/** Only the first chunk of a snapshot carries all of its metadata. Later chunks carry just its index and term. */
function writeInstallSnapshot(writer: Writer, message: InstallSnapshot): void {
  const { meta, offset } = message
  writer.varint(offset)
  if ('membership' in meta) {
    assert(offset === 0, `expected snapshot metadata only at offset 0, found it at ${offset}`)
    writeSnapshotMeta(writer, meta)
  } else {
    writer.varint(meta.index)
    writer.varint(meta.term)
  }
  writeFlag(writer, message.done)
  writer.f64le(message.clusterTime)
  writer.varint(message.data.length)
  writer.bytes(message.data)
}

// ---------------------------------------------------------------------------------------------- reading

/**
 * Decodes one message, which must take up the rest of the input. The data of entries and of snapshot chunks is not
 * copied, but returned as views of the input. Throws `MalformedError`.
 *
 * @param lastTermStarts the last list of term starts that this sender has sent. If a leader's message omits its
 *   list, this one is filled in, provided that it ends with the message's term.
 */
export function readMessage(reader: Reader, lastTermStarts?: readonly TermStart[]): Message {
  const at = reader.offset
  const format = reader.u8()
  if (format !== FORMAT) throw new MalformedError(`expected message format ${FORMAT}, found ${format}`, at)
  const number = reader.u8()
  const type = TYPE_OF.get(number)
  if (type === undefined) throw new MalformedError(`unknown type of message ${number}`, at + 1)
  const message = readFields(reader, type, reader.varint())
  const leads = message.type === 'appendEntries' || message.type === 'installSnapshot'
  const termStarts = leads ? readStartsOf(reader, message.term, lastTermStarts) : undefined
  reader.finish()
  return termStarts === undefined ? message : Object.assign(message, { termStarts })
}

/**
 * Reads the term starts at the end of a leader's message. The last of them must be for the message's own term. If the
 * message omits them, returns `lastTermStarts`, provided that it ends with that term.
 */
function readStartsOf(
  reader: Reader,
  term: Term,
  lastTermStarts?: readonly TermStart[],
): readonly TermStart[] | undefined {
  if (reader.remaining === 0) return lastTermStarts?.at(-1)?.term === term ? lastTermStarts : undefined
  const at = reader.offset
  const starts = readTermStarts(reader)
  const last = starts.at(-1)?.term
  if (last !== term)
    throw new MalformedError(`expected the start of term ${term} last, found ${last ?? 'none'}`, at)
  return starts
}

function readFields(reader: Reader, type: Message['type'], term: Term): Message {
  switch (type) {
    case 'preVote':
      return { type, term, round: reader.varint(), ...readCandidate(reader) }
    case 'preVoteResult':
      return { type, term, round: reader.varint(), granted: readFlag(reader) }
    case 'requestVote':
      return { type, term, ...readCandidate(reader) }
    case 'requestVoteResult':
      return readVoteResult(reader, term)
    case 'appendEntries':
      return readAppendEntries(reader, term)
    case 'appendEntriesResult':
      return readAppendResult(reader, term)
    case 'installSnapshot':
      return readInstallSnapshot(reader, term)
    case 'installSnapshotResult':
      return readInstallResult(reader, term)
    case 'timeoutNow':
      return { type, term }
    case 'removed':
      return { type, term, index: reader.varint() }
    default:
      return assertNever(type)
  }
}

function readFlag(reader: Reader): boolean {
  const at = reader.offset
  const flag = reader.u8()
  if (flag > 1) throw new MalformedError(`expected 0 or 1, found ${flag}`, at)
  return flag === 1
}

function readTime(reader: Reader): number {
  const at = reader.offset
  return finite(reader.f64le(), at)
}

/** Returns the time, or throws if it is NaN or infinite. `at` is the position in the input, for the error. */
function finite(time: number, at: number): number {
  if (!Number.isFinite(time)) throw new MalformedError(`expected a time, found ${time}`, at)
  return time
}

function readCandidate(reader: Reader): Pick<RequestVote, 'lastIndex' | 'lastTerm' | 'reason'> {
  const lastIndex = reader.varint()
  const lastTerm = reader.varint()
  const at = reader.offset
  const reason = REASONS[reader.u8()]
  if (reason === undefined) throw new MalformedError('expected a campaign reason from 0 to 2', at)
  return { lastIndex, lastTerm, reason }
}

function readVoteResult(reader: Reader, term: Term): RequestVoteResult {
  const granted = readFlag(reader)
  const clusterTime = readFlag(reader) ? readTime(reader) : null
  const clockTerm = reader.varint()
  return {
    type: 'requestVoteResult',
    term,
    granted,
    clusterTime,
    clockTerm,
    isUncertain: readFlag(reader),
  }
}

function readAppendEntries(reader: Reader, term: Term): AppendEntries {
  const prevIndex = reader.varint()
  const prevTerm = reader.varint()
  const commitIndex = reader.varint()
  const round = reader.varint()
  const clusterTime = readTime(reader)
  const entries = readEntries(reader, { index: prevIndex, term: prevTerm }, term)
  return { type: 'appendEntries', term, prevIndex, prevTerm, entries, commitIndex, round, clusterTime }
}

/**
 * Reads the entries that follow the entry `prev`. Their indexes must be consecutive (H20 in docs/internals/hazards.md).
 * Their terms must not decrease, and must be from 1 to `highestTerm`, the term of the sender.
 */
function readEntries(reader: Reader, prev: { index: Index; term: Term }, highestTerm: Term): Entry[] {
  const entries: Entry[] = []
  let { index, term } = prev
  // The count needs no limit. Each entry takes at least one byte, so with a count that is too high, reading fails at
  // the end of the input before it can fill the memory.
  for (let left = reader.varint(); left > 0; left--) {
    const at = reader.offset
    const entry = readEntry(reader)
    if (entry.index !== ++index) throw new MalformedError(`expected entry ${index}, found ${entry.index}`, at)
    if (entry.term < term || entry.term === 0 || entry.term > highestTerm) {
      throw new MalformedError(`expected a term from ${term} to ${highestTerm}, found ${entry.term}`, at)
    }
    finite(entry.clusterTime, at)
    finite(entry.wallTime, at)
    ;({ term } = entry)
    entries.push(entry)
  }
  return entries
}

function readAppendResult(reader: Reader, term: Term): AppendEntriesResult {
  const round = reader.varint()
  const promiseMs = reader.varint()
  const roomBytes = reader.varint()
  const matchIndex = reader.varint()
  const at = reader.offset
  const receivedIndex = reader.varint()
  // The follower has the leader's entries up to `receivedIndex`, and has stored them durably up to `matchIndex`. It
  // cannot have stored more than it has received.
  if (receivedIndex < matchIndex) {
    throw new MalformedError(
      `expected a received index of at least ${matchIndex}, found ${receivedIndex}`,
      at,
    )
  }
  const refusal = readFlag(reader)
    ? { prevIndex: reader.varint(), hintIndex: reader.varint(), hintTerm: reader.varint() }
    : null
  const indexes = { matchIndex, receivedIndex }
  return { type: 'appendEntriesResult', term, round, ...indexes, refusal, promiseMs, roomBytes }
}

function readInstallSnapshot(reader: Reader, term: Term): InstallSnapshot {
  const offset = reader.varint()
  // Only the first chunk, at offset 0, carries all of the snapshot's metadata.
  const meta = offset === 0 ? readMeta(reader) : { index: reader.varint(), term: reader.varint() }
  const done = readFlag(reader)
  const clusterTime = readTime(reader)
  const data = reader.bytes(reader.varint())
  return { type: 'installSnapshot', term, meta, offset, data, done, clusterTime }
}

function readMeta(reader: Reader): SnapshotMeta {
  const at = reader.offset
  const meta = readSnapshotMeta(reader)
  finite(meta.clusterTime, at)
  finite(meta.wallTime, at)
  return meta
}

function readInstallResult(reader: Reader, term: Term): InstallSnapshotResult {
  const snapshotIndex = reader.varint()
  const offset = reader.varint()
  const gap = readFlag(reader)
  return { type: 'installSnapshotResult', term, snapshotIndex, offset, gap, matchIndex: reader.varint() }
}
