// Shared by the tests of the machine: a log that is applied while it grows, short forms of commands, and the
// whole state as plain data. No test here waits, because the machine is a value.

import { Writer } from '../../core/codec/bytes.ts'
import { Packed, openStored } from '../../core/codec/index.ts'
import * as machineApi from '../../core/machine/index.ts'
import type { Applied, CommandResult, Header, Machine, Op, Slice } from '../../core/machine/index.ts'
import type { Entry } from '../../core/raft/types.ts'

export const VALUE_BYTES = 1024 * 1024

export type Encode = (writer: Writer) => void

type Options = Partial<Header> & { readonly ttlMs?: number | undefined }

function head(options: Options = {}): Header {
  const { space = 0, actor, requestId, trace, fingerprint, guard } = options
  return { space, actor, requestId, trace, fingerprint, guard }
}

/** Short forms of the encoders of commands. */
export const c = {
  put: (key: string, value: unknown, options?: Options): Encode => {
    return (w) => machineApi.encodePut(w, head(options), key, value, options?.ttlMs, VALUE_BYTES * 16)
  },
  delete: (key: string, options?: Options): Encode => {
    return (w) => machineApi.encodeDelete(w, head(options), key)
  },
  touch: (key: string, ttlMs: number, options?: Options): Encode => {
    return (w) => machineApi.encodeTouch(w, head(options), key, ttlMs)
  },
  increment: (key: string, by: number | bigint = 1, options?: Options): Encode => {
    return (w) => machineApi.encodeIncrement(w, head(options), key, by, options?.ttlMs)
  },
  batch: (ops: readonly Op<unknown>[], options?: Options): Encode => {
    return (w) => machineApi.encodeBatch(w, head(options), ops, VALUE_BYTES * 16)
  },
  txn: (
    compares: readonly machineApi.Compare[],
    success: readonly Op<unknown>[],
    failure: readonly Op<unknown>[] = [],
    options?: Options,
  ): Encode => {
    return (w) => machineApi.encodeTxn(w, head(options), { compares, success, failure }, VALUE_BYTES * 16)
  },
  expire: (term: number, keys: readonly { space: number; key: string }[]): Encode => {
    return (w) => machineApi.encodeExpire(w, term, keys)
  },
  settings: (values: Record<string, number>, options?: Options): Encode => {
    return (w) => machineApi.encodeSettings(w, head(options), values)
  },
  space: (name: string, options?: Options): Encode => {
    return (w) => machineApi.encodeSpace(w, head(options), name)
  },
  sliceRegister: (name: string, version: number): Encode => {
    return (w) => machineApi.encodeSliceRegister(w, head(), name, version)
  },
  sliceConfigure: (name: string, version: number, settings: unknown): Encode => {
    return (w) => machineApi.encodeSliceConfigure(w, head(), name, version, JSON.stringify(settings))
  },
  sliceRetire:
    (name: string): Encode =>
    (w) =>
      machineApi.encodeSliceRetire(w, head(), name),
  slice: (space: number, version: number, body: unknown, options?: Options): Encode => {
    return (w) => machineApi.encodeSlice(w, head({ ...options, space }), version, body, VALUE_BYTES)
  },
  restore: (space: number, plan: machineApi.RestorePlan): Encode => {
    return (w) => machineApi.encodeRestore(w, head({ space }), plan)
  },
  hashes: (table: machineApi.HashTable): Encode => {
    return (w) => machineApi.encodeHashes(w, table)
  },
}

export function encode(command: Encode): Uint8Array {
  const writer = new Writer(256)
  command(writer)
  return writer.take()
}

export function entryData(commands: readonly Encode[]): Uint8Array {
  const data = new Writer(256)
  for (const command of commands) machineApi.appendCommand(data, encode(command))
  return data.take()
}

/** A log, and a machine that has applied all of it. */
export class Log {
  readonly entries: Entry[] = []
  machine: Machine
  term = 1
  /** The cluster time of the next entry. */
  clusterTime = 1000

  constructor(slices: readonly Slice[] = []) {
    this.machine = machineApi.createMachine(slices)
  }

  /** Appends one entry with these commands, and applies it. */
  commit(...commands: readonly Encode[]): Applied {
    return this.commitData(entryData(commands))
  }

  commitData(data: Uint8Array, kind: Entry['kind'] = 'commands'): Applied {
    const entry: Entry = {
      index: this.machine.appliedIndex + 1,
      term: this.term,
      kind,
      clusterTime: this.clusterTime,
      wallTime: 1_700_000_000_000 + this.clusterTime,
      data,
    }
    this.entries.push(entry)
    const command = machineApi.restoreIn(data)
    if (command === undefined) return machineApi.apply(this.machine, entry, true)
    const { machine, result } = ended(machineApi.restoring(this.machine, entry, command))
    this.machine = machine
    return machineApi.apply(machine, entry, true, undefined, result)
  }

  /** The result of a single command in its own entry, with decoded values. */
  one(command: Encode): unknown {
    return plain(this.commit(command).results[0]!)
  }
}

/** Runs all steps, and returns the result. */
export function ended<T>(steps: Generator<void, T>): T {
  for (;;) {
    const { done, value } = steps.next()
    if (done === true) return value
  }
}

/** Applies entries to another machine. */
export function replay(machine: Machine, entries: readonly Entry[], wantChanges = false): CommandResult[] {
  const results: CommandResult[] = []
  for (const entry of entries) {
    if (entry.index <= machine.appliedIndex) continue
    results.push(...machineApi.apply(machine, entry, wantChanges).results)
  }
  return results
}

/** A copy with decoded values and without undefined members. */
export function plain(value: unknown): unknown {
  if (value instanceof Packed) return openStored(value)
  if (Array.isArray(value)) return value.map(plain)
  if (typeof value !== 'object' || value === null || Object.getPrototypeOf(value) !== Object.prototype) {
    return value
  }
  return Object.fromEntries(
    Object.entries(value)
      .filter(([, member]) => member !== undefined)
      .map(([name, member]) => [name, plain(member)]),
  )
}

/** The whole replicated state as plain data, with derived data such as `machine.active`. */
export function dump(machine: Machine): unknown {
  const { revision, clusterTime, wallTime, appliedIndex, appliedTerm, settings } = machine
  return {
    ...{ revision, clusterTime, wallTime, appliedIndex, appliedTerm, settings },
    spaceIds: Object.fromEntries(machine.spaceIds),
    active: Object.fromEntries(machine.active),
    counts: [...machine.spaces.values()].map(({ id, count }) => [id, count]),
    spaces: [...machine.spaces.values()].map((space) => [
      space.id,
      [...machineApi.scan(space)].map((record) => plain(record)),
    ]),
    hash: machineApi.stateHash(machine),
    nextDue: machineApi.nextDue(machine),
  }
}

/** All keys of users with their values. */
export function contents(machine: Machine): Record<string, unknown> {
  return Object.fromEntries(
    [...machineApi.scan(machine.users)].map(({ key, value }) => [key, openStored(value)]),
  )
}

export function snapshotBytes(machine: Machine, maxBytes = 64 * 1024): Buffer {
  const source = machineApi.snapshotSource(machine)
  const chunks: Uint8Array[] = []
  for (let chunk = source.next(maxBytes); chunk !== undefined; chunk = source.next(maxBytes)) {
    chunks.push(Buffer.from(chunk))
  }
  return Buffer.concat(chunks)
}

/** Loads a snapshot in pieces of `pieceBytes`. */
export function load(bytes: Uint8Array, slices: readonly Slice[] = [], pieceBytes = 1000): Machine {
  const loader = machineApi.snapshotLoader(slices)
  for (let at = 0; at < bytes.length; at += pieceBytes) loader.push(bytes.subarray(at, at + pieceBytes))
  return loader.finish()
}
