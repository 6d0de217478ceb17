/**
 * Lets the code of a slice read and write keys while it handles one command. A slice is a plugin's part of the
 * replicated state machine, and its space is its own set of keys. It may also read the users' keys.
 *
 * All calls are synchronous. `OwnKeys` writes directly to the state, so the slice sees its own writes. It first saves
 * each key in an `Undo`, so that the command can be rolled back if the slice throws. All changes of the command get the
 * same revision (the store's write counter). slice-observer.ts shares the helper functions of this file.
 *
 * A key is "due" if its TTL has ended but it has not been removed yet. That is judged by `clusterTime`, which comes
 * from the log and so is the same on every node. A slot is the position of a key in its space, or -1 if it is absent. A
 * `SliceRun` stands for one call of the slice's code, and `checkRunning` throws once that call has returned. A `Run` is
 * the context in which the command is applied, and `run.machine` is the whole replicated state.
 */
import { checkFields, invalidArgument } from '../../base/arguments.ts'
import { MAX_TTL_SECONDS } from '../../base/time.ts'
import { Writer } from '../../codec/bytes.ts'
import { Encoded, checkKey, encodeValue, openStored } from '../../codec/index.ts'
import { ConcordError } from '../../errors.ts'
import type { Keyspace, ScanOptions } from '../keyspace/keyspace.ts'
import { dueAt, expiresAt, find, openAt, scan } from '../keyspace/keyspace.ts'
import type { Machine } from '../machine.ts'
import { SLICE_TTL_VERSION } from '../settings.ts'
import { type SliceRun, checkRunning } from './slice-failure.ts'
import type { Undo } from './undo.ts'
import { type Run, deleteKey, expireKey, nextRevision, putKey } from '../write.ts'

/** The slice's own keys. Values are copies: changing one has no effect until it is `put`. */
export interface SliceSpace {
  get<T = unknown>(key: string): T | undefined
  /** Milliseconds until the key expires; null if it does not, undefined if it is absent. */
  ttlMs(key: string): number | null | undefined
  /** Throws `INVALID_KEY`, `INVALID_VALUE`, `INVALID_TTL` and `VALUE_TOO_LARGE`. */
  put(key: string, value: unknown, options?: { readonly ttlMs?: number | undefined }): void
  /** Returns whether the key existed. */
  delete(key: string): boolean
  /** Iterates in key order. Each key is read when the iteration reaches it, not when the scan begins. */
  scan<T = unknown>(options?: ScanOptions): Iterable<{ readonly key: string; readonly value: T }>
  /** The users' keys, read-only. */
  readonly users: UsersKeys
}

/** Reads the users' keys as they were before the current command. */
export interface UsersKeys extends Pick<SliceSpace, 'get'> {
  scan<T = unknown>(options?: UsersScanOptions): Iterable<{ readonly key: string; readonly value: T }>
}

interface UsersScanOptions extends ScanOptions {
  /**
   * Also returns keys whose TTL has ended but that are not removed yet. The slice's `change` function has not yet been
   * told that these keys expired.
   */
  readonly overdue?: boolean | undefined
}

/**
 * Implements the reads and writes of `SliceSpace` for one command. A due key appears absent. If the slice puts or
 * deletes a due key, the key is first removed as expired, at the same revision as the slice's own changes.
 */
export class OwnKeys {
  readonly #run: Run
  readonly #space: Keyspace
  readonly #sliceRun: SliceRun
  readonly #undo: Undo
  /** The revision that all changes of this command get. */
  readonly revision: number
  /**
   * The key that was looked up last, and its slot. This saves a lookup, because most commands read a key and then write
   * it. `#slot` is reset to undefined before each change.
   */
  #key = ''
  #slot: number | undefined

  constructor(run: Run, space: Keyspace, sliceRun: SliceRun, undo: Undo) {
    this.#run = run
    this.#space = space
    this.#sliceRun = sliceRun
    this.#undo = undo
    this.revision = nextRevision(run)
  }

  get(key: string): unknown {
    checkRunning(this.#sliceRun)
    return valueAt(this.#space, this.#find(key), this.#run.machine.clusterTime)
  }

  ttlMs(key: string): number | null | undefined {
    const { machine } = this.#run
    checkTtls(machine, this.#sliceRun)
    return ttlMsAt(this.#space, this.#find(key), machine.clusterTime)
  }

  put(key: string, value: unknown, options?: Parameters<SliceSpace['put']>[2]): void {
    const { machine } = this.#run
    checkRunning(this.#sliceRun)
    const ttlMs = ttlMsOf(machine, this.#sliceRun, options)
    const encoded = encode(value, machine.settings.valueBytes)
    putKey(this.#run, this.#space, this.#beforeChange(checkKey(key)), key, encoded, ttlMs, this.revision)
    machine.revision = this.revision
  }

  delete(key: string): boolean {
    checkRunning(this.#sliceRun)
    const slot = this.#beforeChange(key)
    if (slot < 0) return false
    deleteKey(this.#run, this.#space, slot, this.revision)
    this.#run.machine.revision = this.revision
    return true
  }

  scan(options?: ScanOptions): Iterable<{ readonly key: string; readonly value: unknown }> {
    this.#run.machine.slices.get(this.#sliceRun.slice)?.checkScan?.(options)
    return scanValues(this.#space, this.#run.machine.clusterTime, this.#sliceRun, options)
  }

  #find(key: string): number {
    if (this.#slot === undefined || key !== this.#key) {
      this.#slot = find(this.#space, key)
      this.#key = key
    }
    return this.#slot
  }

  /** Prepares a put or a delete: saves the key for undo, and removes it if it is due. Returns its slot, or -1. */
  #beforeChange(key: string): number {
    const { machine } = this.#run
    const slot = this.#find(key)
    this.#slot = undefined
    this.#undo.saveKey(this.#space, key, slot)
    if (slot < 0 || !dueAt(this.#space, slot, machine.clusterTime)) return slot
    machine.revision = this.revision
    expireKey(this.#run, this.#space, slot, this.revision)
    return -1
  }
}

/** Builds `space.users` for one call of a slice. */
export const usersKeys = ({ users, clusterTime, slices }: Machine, sliceRun: SliceRun): UsersKeys => ({
  get: <T>(key: string) => valueIn(users, clusterTime, sliceRun, key) as T | undefined,
  scan: <T>(options?: UsersScanOptions) => {
    slices.get(sliceRun.slice)?.checkScan?.(options, ['overdue'])
    // At the time -Infinity no key is due, so the scan then skips none.
    return scanValues<T>(users, options?.overdue === true ? -Infinity : clusterTime, sliceRun, options)
  },
})

/** Returns the decoded value of a key, or undefined if the key is absent or due. */
export function valueIn(space: Keyspace, clusterTime: number, sliceRun: SliceRun, key: string): unknown {
  checkRunning(sliceRun)
  return valueAt(space, find(space, key), clusterTime)
}

const valueAt = (space: Keyspace, slot: number, clusterTime: number): unknown =>
  slot < 0 || dueAt(space, slot, clusterTime) ? undefined : openAt(space, slot)

/** Implements `SliceSpace.ttlMs`. */
export function ttlMsIn(
  space: Keyspace,
  machine: Machine,
  sliceRun: SliceRun,
  key: string,
): number | null | undefined {
  checkTtls(machine, sliceRun)
  return ttlMsAt(space, find(space, key), machine.clusterTime)
}

function checkTtls(machine: Machine, sliceRun: SliceRun): void {
  checkRunning(sliceRun)
  if (!hasTtls(machine, sliceRun)) throw undeclaredTtl()
}

function ttlMsAt(space: Keyspace, slot: number, clusterTime: number): number | null | undefined {
  if (slot < 0 || dueAt(space, slot, clusterTime)) return undefined
  const deadline = expiresAt(space, slot)
  return deadline === 0 ? null : deadline - clusterTime
}

/**
 * Whether the slice may use TTLs. It must declare an `applyVersion` (the version of the rules for applying the log) of
 * at least `SLICE_TTL_VERSION`.
 */
const hasTtls = ({ slices }: Machine, { slice }: SliceRun): boolean =>
  (slices.get(slice)?.applyVersion ?? 0) >= SLICE_TTL_VERSION

const undeclaredTtl = (): ConcordError =>
  new ConcordError('PLUGIN_INVALID', `ttlMs needs applyVersion: ${SLICE_TTL_VERSION} in the slice`)

const PUT_OPTIONS = ['ttlMs']
const MAX_TTL_MS = MAX_TTL_SECONDS * 1000

/** Validates the options of a put, and returns their TTL in ms, or 0 if there is none. */
export function ttlMsOf(
  machine: Machine,
  sliceRun: SliceRun,
  options: Parameters<SliceSpace['put']>[2],
): number {
  if (options === undefined) return 0
  if (!hasTtls(machine, sliceRun)) {
    // The slice may not use TTLs. Accept any `options` without a `ttlMs`, even invalid ones. Earlier versions
    // ignored `options`, and a replay of their logs must give the same result. COMPAT(data, 1d2f6fa6)
    if (options?.ttlMs === undefined) return 0
    throw undeclaredTtl()
  }
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('space.put: options', options, '{ ttlMs }')
  checkFields(options, PUT_OPTIONS, 'space.put')
  const { ttlMs } = options
  if (ttlMs === undefined) return 0
  if (typeof ttlMs === 'number' && ttlMs > 0 && ttlMs <= MAX_TTL_MS) return ttlMs
  throw invalidArgument('ttlMs', ttlMs, `milliseconds, more than 0 and at most ${MAX_TTL_MS}`, {
    code: 'INVALID_TTL',
  })
}

function* scanValues<T>(
  space: Keyspace,
  clusterTime: number,
  sliceRun: SliceRun,
  options: ScanOptions = {},
): Generator<{ key: string; value: T }, void, undefined> {
  checkRunning(sliceRun)
  // Turn a number into a key. Compared with strings it has no consistent order, so nodes could begin at different keys.
  const after: unknown = options.after
  const range = typeof after === 'number' ? { ...options, after: `${after}` } : options
  for (const { key, value } of scan(space, range, clusterTime)) {
    yield { key, value: openStored(value) as T }
    checkRunning(sliceRun)
  }
}

const SLAB_BYTES = 8192
/**
 * A shared buffer, into which small values are encoded one after another. Allocating a buffer for each value would take
 * longer than encoding it. When the slab is more than half full, it is replaced and not reused.
 */
let slab = new Writer(SLAB_BYTES)

/** Encodes a value into bytes that no later call overwrites. Throws like `encodeValue`. */
export function encode(value: unknown, maxBytes?: number): Encoded {
  // Encoding a value runs its getters, and a getter may call `space.put`. The slab is then busy with the outer value,
  // so the nested call needs a writer of its own.
  const writer = slab.busy ? new Writer(256) : slab
  const from = writer.length
  try {
    encodeValue(writer, value, maxBytes)
    return new Encoded(writer.buffer, from, writer.length)
  } finally {
    if (writer === slab && (slab.length > SLAB_BYTES / 2 || slab.buffer.length > SLAB_BYTES))
      slab = new Writer(SLAB_BYTES)
  }
}

/** Checks that a value can be encoded, and throws like `encode` if not. Gives the bytes back to the slab. */
export function checkValue(value: unknown): void {
  const { buffer, from } = encode(value)
  if (buffer === slab.buffer && !slab.busy) slab.truncate(from)
}
