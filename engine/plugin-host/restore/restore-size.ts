/**
 * Refuses a restore whose data would not fit into the members' memory, or onto their disks. This must happen before the
 * restore's command is in the replicated log. After that, every member has to carry it out, and has to do so again at
 * every start until its next snapshot.
 *
 * So whole-state.ts passes the backup through `withinQuota`, which checks three estimates after each chunk:
 * - The result must fit into the memory quota. It is the current data, minus what the restore replaces, plus the
 *   records read so far. For example, if a store of 100 MiB has 30 MiB under the restored prefix, and the backup has 50
 *   MiB there, the result is 120 MiB.
 * - The peak must fit into memory. A member restores into a copy of its data, and so holds the data twice for a while.
 * - The disk must have room for the old data, the uploaded backup and the new data.
 *
 * A size in memory is a `MemoryUse`, which counts all bytes, and also the part of them that is on V8's heap. Both
 * numbers have a quota.
 *
 * The data consists of the application's keys (the "users' keys") and of "spaces", which hold the plugins' own keys. A
 * plugin may exceed the quota by a small allowance, its "reserve". The check allows for the reserves, so that a full
 * store can restore its own backup.
 */
import { TimeSlice } from '../../../core/base/time.ts'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { encodedOf } from '../../../core/codec/stored.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type DeclaredRecords, pluginOfRecord } from '../../../core/hooks/builtin-records.ts'
import {
  INDEX,
  type IndexDefinition,
  type Machine,
  type MemoryUse,
  StateParser,
  type StateRecord,
  addUse,
  countedIndexes,
  encodedValueOf,
  indexIn,
  memoryUse,
  memoryUseOfEntries,
  memoryUseOfRecord,
  memoryUseOfSpace,
  noUse,
  pluginSpace,
  scan,
} from '../../../core/machine/index.ts'
import { checkFits, checkFitsVolume, withLimitsOfHost, withReserves } from '../../node/large-changes.ts'
import { type Reserve, usesOfPluginSpaces } from '../../node/plugin-reserves.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Clock } from '../../ports.ts'
import { type Stager, stagedSizeOf } from './stager.ts'
import type { CheckOptions } from './whole-state-types.ts'

/**
 * Says what is restored. `prefix` selects the application's keys: `''` selects all, and undefined selects none.
 * `spaces` maps the names of the restored plugins to the ids of their spaces in the backup.
 */
interface Scope extends Pick<CheckOptions, 'prefix' | 'spaces'> {
  readonly clock: Clock
  /** Plugins whose data may be dropped, such as a cache. The estimate of the result leaves their data out. */
  readonly transient: readonly string[]
  /**
   * The object that uploads ("stages") the backup to all members. `storedBytes` is the compressed size of the upload so
   * far. There is no stager if nothing is staged, as in a dry run. `withinQuota` then estimates that size.
   */
  readonly stager?: Pick<Stager, 'storedBytes'> | undefined
}

/** How long the count of the replaced keys may run before it yields to the event loop. */
const SLICE_MS = 5

/**
 * Yields the backup's chunks unchanged, and checks the size before it yields each one.
 *
 * @param state the bytes of the backup.
 * @param log its `machine` is this node's copy of the store's current data.
 * @param kinds identifies the records that plugins store among the application's keys, instead of in a space. A plugin
 *   has a reserve for these records too.
 * @param isFirst the backup becomes the first data of a new cluster. It may then exceed the configured memory quota,
 *   as long as the members' memory and disks can hold it.
 * @throws `MEMORY_FULL` - as soon as the records so far do not fit. `CORRUPTED` - the backup's end is missing.
 */
export async function* withinQuota(
  state: AsyncIterable<Uint8Array>,
  log: Pick<ReplicatedLog, 'machine' | 'status'>,
  kinds: readonly DeclaredRecords[],
  scope: Scope,
  isFirst = false,
): AsyncGenerator<Uint8Array> {
  const replaced = await useOfKeys(log.machine, scope)
  const { machine } = log
  addUse(replaced, useOfSpaces(machine, Object.keys(scope.spaces ?? {})))
  const { memory } = log.status()
  // The check works with these sizes:
  // - `before`: all current data.
  // - `lasting`: the current data without the spaces of transient plugins, such as a cache.
  // - `after`: the result. It starts as `lasting` minus the replaced data, and grows with each `size.add`.
  const before = memoryUse(machine)
  const transient = useOfSpaces(machine, scope.transient)
  const lasting = addUse({ ...before }, transient, -1)
  const after = addUse({ ...lasting }, replaced, -1)
  // `lasting` and `after` leave transient data out, but it still takes memory in the copy into which a member restores.
  // `copied` is that amount. It is zero for a restore of all keys, which empties the transient spaces.
  const copied = scope.prefix === '' ? noUse() : transient
  const size = new RestoredSize(machine, scope, kinds, after, isFirst)
  const keptSizes = keptSpaces(machine, scope)
  let stagedBytes = 0
  let hasBytes = false
  for await (const chunk of state) {
    hasBytes ||= chunk.length > 0
    stagedBytes = scope.stager?.storedBytes ?? stagedBytes + stagedSizeOf(chunk)
    size.add(chunk)
    // During the restore, a member holds both the old data and the copy. The copy begins with the size `lasting` and
    // ends with the size `after`, so the larger of the two counts.
    const peak = {
      bytes: before.bytes + copied.bytes + Math.max(lasting.bytes, after.bytes),
      heapBytes: before.heapBytes + copied.heapBytes + Math.max(lasting.heapBytes, after.heapBytes),
    }
    const grows = after.bytes > lasting.bytes || after.heapBytes > lasting.heapBytes
    const limits = (isFirst ? withLimitsOfHost : withReserves)(memory, [
      ...keptSizes,
      ...size.ofPlugins.values(),
    ])
    // The peak must always fit into memory. The result is checked against the quota only if the data grows, so a store
    // that is already above its quota can still restore a backup of the same size.
    checkFits('this restore', limits, grows ? after : noUse(), peak)
    checkFitsVolume(memory, before.bytes + stagedBytes, Math.max(lasting.bytes, after.bytes))
    yield chunk
  }
  // A backup is a series of blocks. If it is cut off exactly between two of them, the restore itself would not notice,
  // and would delete the keys that were in the missing blocks.
  if (size.lacksEnd) throw new ConcordError('CORRUPTED', 'the saved state is incomplete: its end is missing')
  // Even the state of an empty store has bytes. Only a restore that replaces no keys, to skip revisions, needs none.
  const replacesKeys = scope.prefix !== undefined || Object.keys(scope.spaces ?? {}).length > 0
  if (replacesKeys && !hasBytes)
    throw new ConcordError(
      'CORRUPTED',
      'the saved state is empty: found 0 bytes, expected those of ctx.state.read',
    )
}

/**
 * Estimates the users' keys that the restore replaces, with their index entries. They are counted in the same way as
 * the restored keys, so restoring unchanged data never counts as growth.
 */
async function useOfKeys(machine: Machine, { prefix, clock }: Scope): Promise<MemoryUse> {
  const use = noUse()
  if (prefix === undefined) return use
  const indexes = countedIndexes(machine)
  // A space keeps this sum for all its keys. Only a part of the keys, or their index entries, have to be counted.
  if (prefix === '' && indexes.length === 0) return memoryUseOfSpace(machine.users)
  const slice = new TimeSlice(clock, SLICE_MS)
  for (const { key, value } of scan(machine.users, { prefix })) {
    const encoded = encodedOf(value)
    addUse(use, memoryUseOfRecord(key, encoded.bytes))
    addUse(use, memoryUseOfEntries(indexes, key, encoded))
    if (slice.isOver) await slice.nextOfJob()
  }
  return use
}

function useOfSpaces(machine: Machine, plugins: readonly string[]): MemoryUse {
  const use = noUse()
  for (const name of plugins) {
    const space = pluginSpace(machine, name)
    if (space !== undefined) addUse(use, memoryUseOfSpace(space))
  }
  return use
}

/** Returns the size of each plugin's space that is neither replaced by the restore nor transient. */
function keptSpaces(machine: Machine, { spaces = {}, transient }: Scope): MemoryUse[] {
  const uses = usesOfPluginSpaces(machine)
  for (const name of [...Object.keys(spaces), ...transient]) uses.delete(pluginSpace(machine, name)?.id ?? -1)
  return [...uses.values()]
}

/** Parses the backup's chunks, and adds up the memory of the records that will be restored. */
class RestoredSize {
  /** The size of the plugins' restored data. There is one sum for each reserve, such as that of a plugin's space. */
  readonly ofPlugins = new Map<Reserve, MemoryUse>()
  readonly #kinds: readonly DeclaredRecords[]
  readonly #use: MemoryUse
  readonly #prefix: string | undefined
  readonly #spaceIds: ReadonlySet<unknown>
  /** The indexes in which the restored keys get entries. */
  readonly #indexes: IndexDefinition[]
  /** Whether the restore creates this index of the backup, and its entries therefore have to be counted. */
  readonly #addsIndex: (id: string) => boolean
  #parser: StateParser | undefined = new StateParser()

  /** @param use the running total, which `add` increases in place. */
  constructor(
    machine: Machine,
    { prefix, spaces = {} }: Scope,
    kinds: readonly DeclaredRecords[],
    use: MemoryUse,
    isFirst: boolean,
  ) {
    this.#kinds = kinds
    this.#use = use
    this.#prefix = prefix
    this.#spaceIds = new Set(Object.values(spaces))
    this.#indexes = countedIndexes(machine)
    // A backup also contains the definitions of indexes, which only a restore of all keys creates. For a new cluster
    // (`isFirst`), do not count these indexes, because their size must not prevent the recovery of a lost cluster. A
    // node that has no room for an index can run without it.
    this.#addsIndex = (id) => prefix === '' && !isFirst && !machine.indexes.has(id)
  }

  get lacksEnd(): boolean {
    return this.#parser?.lacksEnd === true
  }

  add(chunk: Uint8Array): void {
    try {
      for (const record of this.#parser?.bareRecords(chunk) ?? []) {
        const { space, key, bytes } = record
        // Count the application's keys, and the keys of the restored plugins. From Concord's own records ('facts'),
        // collect the definitions of new indexes. Facts come first in a backup, so every index is known before the
        // first key is counted.
        if (space === 'users') this.#addUserKey(record)
        else if (this.#spaceIds.has(space)) this.#add(memoryUseOfRecord(key, bytes), space)
        else if (space === 'facts' && key.startsWith(INDEX) && this.#addsIndex(key.slice(INDEX.length)))
          this.#indexes.push(indexIn(key, Object(record.value)))
      }
    } catch (error) {
      if (!(error instanceof MalformedError)) throw error
      // The bytes are not a valid backup. Just stop counting, because the restore itself will report that.
      this.#parser = undefined
    }
  }

  #add(use: MemoryUse, reserve: Reserve | undefined): void {
    addUse(this.#use, use)
    if (reserve !== undefined)
      this.ofPlugins.set(reserve, addUse(this.ofPlugins.get(reserve) ?? noUse(), use))
  }

  #addUserKey(record: StateRecord): void {
    const { key, bytes } = record
    if (this.#prefix === undefined || !key.startsWith(this.#prefix)) return
    this.#add(
      memoryUseOfRecord(key, bytes),
      pluginOfRecord(this.#kinds, key, () => record.value),
    )
    addUse(this.#use, memoryUseOfEntries(this.#indexes, key, encodedValueOf(record)))
  }
}
