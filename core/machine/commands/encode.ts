/**
 * Encodes commands, the writes that go into the Raft log. decode.ts reads them back, and command.ts describes their
 * fields. Each `encode…` function appends one command to a writer. It works directly from the caller's arguments,
 * without building a command object first.
 *
 * A command is three bytes (version, kind and flags), a header and a body. The header names a space, which is a
 * separate set of keys: 0 for the users' keys, or the id of a plugin's space. The flags say which optional fields
 * follow, such as the request id. Some commands concern a slice, which is a plugin's part of the state machine.
 *
 * If a value cannot be encoded, the encoders that take `maxBytes` remove their partial command from the writer before
 * they throw. The other encoders leave that to the caller, such as `encodeInto`.
 */
import { nameKeyIn } from '../../base/arguments.ts'
import { Writer } from '../../codec/bytes.ts'
import { checkKey, encodeValue } from '../../codec/index.ts'
import {
  COMMAND_VERSION,
  type Compare,
  FLAG,
  PERMISSION_LIST,
  type PermissionsRevision,
  type HashTable,
  type Header,
  KIND,
  OP,
  type Op,
  GUARD_LIST,
  type Guards,
  listGuards,
} from './command.ts'
import type { RestorePlan } from '../restore/restore-plan.ts'

/** The size limit for the amount of an increment, and for a setting. It allows bigints of up to about 8,000 bits. */
const MAX_BY_BYTES = 1024
/** The initial buffer size in `sharedHeader`. It is enough for most headers with the fields `actor` and `permissions`. */
const SHARED_HEADER_BYTES = 64

/** Appends one encoded command to the data of an entry. */
export function appendCommand(data: Writer, command: Uint8Array): void {
  data.varint(command.length)
  data.bytes(command)
}

/**
 * @param ttlMs more than 0, or undefined for a key that does not expire.
 * @param maxBytes the limit for the encoded value.
 * @throws `VALUE_TOO_LARGE`, `INVALID_VALUE`
 */
export function encodePut(
  writer: Writer,
  header: Header,
  key: string,
  value: unknown,
  ttlMs: number | undefined,
  maxBytes: number,
): void {
  const start = writer.length
  try {
    writeHeader(writer, KIND.put, ttlMs === undefined ? 0 : FLAG.ttl, header)
    if (ttlMs !== undefined) writer.f64le(ttlMs)
    writer.utf8(key)
    encodeValue(writer, value, maxBytes)
  } catch (error) {
    writer.truncate(start)
    throw nameKeyIn(error, key)
  }
}

export function encodeDelete(writer: Writer, header: Header, key: string): void {
  writeHeader(writer, KIND.delete, 0, header)
  writer.utf8(key)
}

export function encodeTouch(writer: Writer, header: Header, key: string, ttlMs: number): void {
  writeHeader(writer, KIND.touch, FLAG.ttl, header)
  writer.f64le(ttlMs)
  writer.utf8(key)
}

/** @param ttlMs used only if this command creates the key. */
export function encodeIncrement(
  writer: Writer,
  header: Header,
  key: string,
  by: number | bigint,
  ttlMs: number | undefined,
): void {
  writeHeader(writer, KIND.increment, ttlMs === undefined ? 0 : FLAG.ttl, header)
  if (ttlMs !== undefined) writer.f64le(ttlMs)
  writer.utf8(key)
  encodeValue(writer, by, MAX_BY_BYTES)
}

/** Encodes operations that are applied in order, all or none. Each operation sees the effects of the earlier ones. */
export function encodeBatch(
  writer: Writer,
  header: Header,
  ops: readonly Op<unknown>[],
  maxBytes: number,
): void {
  const start = writer.length
  try {
    writeHeader(writer, KIND.batch, 0, header)
    writeOps(writer, ops, maxBytes)
  } catch (error) {
    writer.truncate(start)
    throw error
  }
}

/** Encodes a transaction. If all compares hold, the operations in `success` run, and otherwise those in `failure`. */
export function encodeTxn(
  writer: Writer,
  header: Header,
  txn: {
    readonly compares: readonly Compare[]
    readonly success: readonly Op<unknown>[]
    readonly failure: readonly Op<unknown>[]
  },
  maxBytes: number,
): void {
  const start = writer.length
  try {
    writeHeader(writer, KIND.txn, 0, header)
    writer.varint(txn.compares.length)
    for (const compare of txn.compares) {
      writer.utf8(compare.key)
      writer.varint(compare.revision)
    }
    writeOps(writer, txn.success, maxBytes)
    writeOps(writer, txn.failure, maxBytes)
  } catch (error) {
    writer.truncate(start)
    throw error
  }
}

/**
 * Encodes the removal of keys whose TTL has ended, as found by the leader of `term`. The command does nothing if it
 * enters the log in another term.
 */
export function encodeExpire(
  writer: Writer,
  term: number,
  keys: readonly { readonly space: number; readonly key: string }[],
): void {
  writeHeader(writer, KIND.expire, 0, { space: 0 })
  writer.varint(term)
  writer.varint(keys.length)
  for (const { space, key } of keys) {
    writer.varint(space)
    writer.utf8(key)
  }
}

/**
 * Encodes a change of the replicated settings. Propose it only after `checkSettings` has passed on every member,
 * because a member that does not support a setting stops.
 */
export function encodeSettings(
  writer: Writer,
  header: Header,
  values: Readonly<Record<string, number>>,
): void {
  writeHeader(writer, KIND.settings, 0, header)
  const names = Object.keys(values)
  writer.varint(names.length)
  for (const name of names) {
    writer.utf8(name)
    encodeValue(writer, values[name], MAX_BY_BYTES)
  }
}

/** Requests the space of a plugin's keys, and creates it if necessary. */
export function encodeSpace(writer: Writer, header: Header, name: string): void {
  writeHeader(writer, KIND.space, 0, header)
  writer.utf8(name)
}

/**
 * Adds a slice to the state, or raises its version. A node without the slice's code stops, unless the slice counts as
 * unused (see `core/machine/slices/unused-slices.ts`).
 */
export function encodeSliceRegister(writer: Writer, header: Header, name: string, version: number): void {
  writeHeader(writer, KIND.sliceRegister, 0, header)
  writer.utf8(name)
  writer.varint(version)
}

/** Removes a slice from the state, so that nodes no longer need it. Its keys stay. */
export function encodeSliceRetire(writer: Writer, header: Header, name: string): void {
  writeHeader(writer, KIND.sliceRetire, 0, header)
  writer.utf8(name)
}

/**
 * Like `encodeSliceRegister`, but also sets the slice's settings, given as JSON text. Propose it only after every
 * member has confirmed that it supports the settings. A member that can confirm them also knows this kind of command.
 */
export function encodeSliceConfigure(
  writer: Writer,
  header: Header,
  name: string,
  version: number,
  settings: string,
): void {
  writeHeader(writer, KIND.sliceConfigure, 0, header)
  writer.utf8(name)
  writer.varint(version)
  writer.utf8(settings)
}

/**
 * Encodes a command for the slice that owns `header.space`. `version` is the version of the slice for which the command
 * is written. It may be lower than the version of the proposer's code.
 */
export function encodeSlice(
  writer: Writer,
  header: Header,
  version: number,
  body: unknown,
  maxBytes: number,
): void {
  const start = writer.length
  try {
    writeHeader(writer, KIND.slice, 0, header)
    writer.varint(version)
    encodeValue(writer, body, maxBytes)
  } catch (error) {
    writer.truncate(start)
    throw error
  }
}

/**
 * Encodes the hashes of the voters' states, so that members can compare their states. The command changes no key.
 * With the index 0, it records failures of slices instead (see `core/machine/slices/slice-records.ts`).
 */
export function encodeHashes(writer: Writer, { index, voters, hashes }: HashTable): void {
  writeHeader(writer, KIND.hashes, 0, { space: 0 })
  writer.varint(index)
  writer.varint(voters)
  writer.varint(hashes.length)
  for (const [id, hash] of hashes) {
    writer.utf8(id)
    writer.utf8(hash)
  }
}

/**
 * Encodes a restore of a backup. The backup's records, if any, must already be in the space `header.space`. All nodes
 * must support the command, so the setting `applyVersion` must first be raised to at least 2. It must be at least 3 if
 * the plan has a `revision`, and at least 5 if it has `observers`.
 */
export function encodeRestore(writer: Writer, header: Header, plan: RestorePlan): void {
  writeHeader(writer, KIND.restore, 0, header)
  encodeValue(writer, plan)
}

/** Writes the first three bytes and the header. `flags` is `FLAG.ttl` or 0. The header's flags are added here. */
export function writeHeader(writer: Writer, kind: number, flags: number, header: Header): void {
  const { actor, requestId, trace, permissions, fingerprint, guard, encoded } = header
  const fields =
    (actor === undefined ? 0 : FLAG.actor) |
    (requestId === undefined ? 0 : FLAG.requestId) |
    (trace === undefined ? 0 : FLAG.trace) |
    (permissions === undefined ? 0 : FLAG.permissions) |
    (fingerprint === undefined ? 0 : FLAG.fingerprint) |
    (guard === undefined ? 0 : FLAG.guard)
  writer.u8(COMMAND_VERSION)
  writer.u8(kind)
  writer.u8(flags | fields)
  if (fields === 0) writer.varint(header.space)
  else if (encoded === undefined) writeFields(writer, header)
  else writer.bytes(encoded)
}

/**
 * Returns a copy of the header that carries its own encoding, for use in many commands. Encoding the strings of a
 * header takes longer than all the rest of a small put.
 */
export function sharedHeader(header: Header): Header {
  const writer = new Writer(SHARED_HEADER_BYTES)
  writeFields(writer, header)
  return { ...header, encoded: writer.take() }
}

function writeFields(writer: Writer, header: Header): void {
  const { space, actor, requestId, trace, permissions, fingerprint, guard } = header
  writer.varint(space)
  if (actor !== undefined) writer.utf8(actor)
  if (requestId !== undefined) writer.utf8(requestId)
  if (trace !== undefined) writer.utf8(trace)
  if (permissions !== undefined) writePermissions(writer, permissions)
  if (fingerprint !== undefined) writer.utf8(fingerprint)
  if (guard !== undefined) writeGuards(writer, guard)
}

function writeGuards(writer: Writer, guards: Guards): void {
  const all = listGuards(guards)
  if (all.length > 1) {
    writer.varint(GUARD_LIST)
    writer.varint(all.length)
  }
  for (const { key, createRevision } of all) {
    writer.utf8(key)
    writer.varint(createRevision)
  }
}

function writePermissions(writer: Writer, { space, key, revision, otherKeys }: PermissionsRevision): void {
  if (otherKeys !== undefined) {
    writer.varint(otherKeys.length)
    writer.varint(PERMISSION_LIST)
  }
  writer.varint(space)
  // A plugin has chosen this key, and no node could decode a command with an invalid one.
  writer.utf8(checkKey(key))
  writer.varint(revision)
  if (otherKeys === undefined) return
  for (const other of otherKeys) {
    writer.utf8(checkKey(other.plugin))
    writer.utf8(checkKey(other.key))
    writer.varint(other.revision)
  }
}

function writeOps(writer: Writer, ops: readonly Op<unknown>[], maxBytes: number): void {
  writer.varint(ops.length)
  let key = ''
  try {
    for (const op of ops) {
      key = op.key
      const ttlMs = op.op === 'put' || op.op === 'touch' || op.op === 'increment' ? op.ttlMs : undefined
      writer.u8(OP[op.op])
      writer.u8(ttlMs === undefined ? 0 : FLAG.ttl)
      if (ttlMs !== undefined) writer.f64le(ttlMs)
      writer.utf8(key)
      if (op.op === 'put') encodeValue(writer, op.value, maxBytes)
      else if (op.op === 'increment') encodeValue(writer, op.by, MAX_BY_BYTES)
    }
  } catch (error) {
    throw nameKeyIn(error, key)
  }
}
