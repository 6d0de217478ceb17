/**
 * A restore replaces keys with those of a backup. The records have been stored in the command's space before, part by
 * part, so the command itself is small, and is one entry of the log.
 *
 * A restore takes too long for one turn, and a refusal in the middle must leave nothing changed. So it runs in steps
 * on a copy of the machine, which replaces the machine when the restore is complete. For watchers and conditions
 * every restored key is a new one, with the revision of the restore.
 */
import { MalformedError, Reader } from '../../codec/bytes.ts'
import { openStored, isBytes } from '../../codec/index.ts'
import type { Entry } from '../../raft/types.ts'
import { rightsHold } from '../apply.ts'
import type { Command, DecodedOp } from '../commands/command.ts'
import { restoreIn } from '../commands/decode.ts'
import { makeSpace } from '../facts.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { createKeyspace, dueAt, find, keysInOrder } from '../keyspace/keyspace.ts'
import { FACTS, type Machine, USERS, isTooLarge, spaceOf } from '../machine.ts'
import { checkRules } from '../ops.ts'
import { MAX_REVISION, type RestorePlan, isPlan } from './restore-plan.ts'
import { RestoredIndexes } from './restored-indexes.ts'
import { type PartReader, partsIn, shouldTakeParts, takeParts } from './staged-parts.ts'
import { type Refused, type RestoreDone, refusal } from '../commands/result.ts'
import { type Observer, setRules } from '../rules.ts'
import { Failed, RESTORE_POSITION, type SliceFailure, type SliceHistory } from '../slices/slice-failure.ts'
import { observeChanges } from '../slices/slice-observer.ts'
import { runConfigure } from '../slices/slice.ts'
import { RECORDS } from '../snapshot/format.ts'
import { SnapshotFrameReader, type SavedRecord, readRecord } from '../snapshot/frames.ts'
import { snapshotLoader } from '../snapshot/loader.ts'
import { snapshotSource } from '../snapshot/source.ts'
import { type Run, deleteKey, expireKey, nextRevision, putKey } from '../write.ts'

/** Number of keys in a step: about a tenth of a millisecond without rules. */
const STEP_KEYS = 128
/** Number of bytes that are copied in a step. */
const COPY_BYTES = 64 * 1024

type RestoreCommand = Command & { readonly kind: 'restore' }

/** The result of a restore, and the machine to which the entry must then be applied. */
export interface Restored {
  readonly machine: Machine
  readonly result: RestoreDone | Refused
  /** The users' keys that start with this were replaced. Undefined: none has changed. */
  readonly prefix?: string | undefined
  /** Whether the restore has only skipped revisions. */
  readonly isSkip?: boolean
  /** As in `Applied`. */
  readonly sliceFailures?: readonly SliceFailure[] | undefined
}

/** The values of `applyVersion` that introduced restores, and restores that continue the revisions of another cluster. */
export const RESTORE_VERSION = 2
export const CONTINUED_REVISIONS_VERSION = 3
/** The `applyVersion` that introduced `RestorePlan.observers`. */
export const RESTORED_OBSERVERS_VERSION = 5

/**
 * `free`, only if `canFreeParts`: the restore takes the parts out of the machine. After a refusal, the caller must replace a
 * machine that has `hashWithParts` by a saved copy.
 */
type PartsMode = 'keep' | 'free'

/** Whether the restore in this entry needs much less memory if it frees its parts. */
export function canFreeParts(machine: Machine, entry: Entry): boolean {
  const { header, body } = restoreIn(entry.data)!
  if (header.rights !== undefined && !rightsHold(machine, header.rights)) return false
  const staging = spaceOf(machine, header.space)
  const plan = openStored(body)
  return staging !== undefined && isPlan(plan) && shouldTakeParts(machine, staging, plan)
}

/** The steps of the restore in an entry; undefined when it has none, and can be applied directly. */
export function restoringIn(
  machine: Machine,
  entry: Entry,
  history?: SliceHistory,
  mode?: PartsMode,
): Generator<void, Restored> | undefined {
  if (machine.settings.applyVersion < RESTORE_VERSION || entry.kind !== 'commands') return undefined
  const command = restoreIn(entry.data)
  return command === undefined ? undefined : restoring(machine, entry, command, history, mode)
}

/** Runs in steps of at most a few milliseconds. Between them the machine can be read, but nothing may be applied to it. */
export function* restoring(
  machine: Machine,
  entry: Entry,
  command: RestoreCommand,
  history?: SliceHistory,
  mode: PartsMode = 'keep',
): Generator<void, Restored> {
  const { header } = command
  const { rights } = header
  if (rights !== undefined && !rightsHold(machine, rights))
    return { machine, result: refusal('RIGHTS_CHANGED', {}) }
  const plan = openStored(command.body) as RestorePlan
  const taken = mode === 'free' ? yield* takeParts(machine, spaceOf(machine, header.space)!, plan) : undefined
  const copy = yield* copied(machine, isPlan(plan) ? plan.spaces : {})
  const unobserved = { changes: undefined, recorder: undefined }
  const run: Run = {
    machine: copy,
    entry,
    ...unobserved,
    header,
    position: RESTORE_POSITION,
    effects: 0,
    history,
  }
  const staging = spaceOf(copy, header.space)
  if (staging === undefined || !isPlan(plan))
    return { machine, result: refusal('INVALID_ARGUMENT', { field: 'restore' }) }
  const result = yield* restorePlanned(run, plan, staging, taken)
  const { sliceFailures } = run
  if ('refused' in result) return { machine, result, sliceFailures }
  const isSkip = plan.parts === 0 && plan.prefix === undefined && Object.keys(plan.spaces).length === 0
  return { machine: copy, result, prefix: plan.prefix, isSkip, sliceFailures }
}

/**
 * Copies the machine for a restore. Spaces that the restore only empties are not copied, which saves their memory.
 *
 * @param replaced `RestorePlan.spaces`.
 */
export function* copied(machine: Machine, replaced: RestorePlan['spaces'] = {}): Generator<void, Machine> {
  const spaces = new Map(machine.spaces)
  for (const [name, id] of machine.spaceIds)
    if ((replaced[name] ?? 0) < 0 && !isDerived(machine, id)) spaces.set(id, createKeyspace(id))
  const source = snapshotSource({ ...machine, spaces })
  try {
    const loader = snapshotLoader([...machine.slices.values(), ...machine.unmarked.values()])
    for (let chunk = source.next(COPY_BYTES); chunk !== undefined; chunk = source.next(COPY_BYTES)) {
      loader.push(chunk)
      yield
    }
    const { retiredIndex, retiredSlices, calledSlices } = machine
    return Object.assign(loader.finish(), { retiredIndex, retiredSlices, calledSlices })
  } finally {
    source.close()
  }
}

/** Changes the machine of the run, also when it refuses. */
export function* restorePlanned(
  run: Run,
  plan: RestorePlan,
  staging: Keyspace,
  readPart: PartReader = partsIn(staging, plan),
): Generator<void, RestoreDone | Refused> {
  const { machine, entry } = run
  machine.clusterTime = Math.max(machine.clusterTime, entry.clusterTime)
  if (plan.revision !== undefined && machine.settings.applyVersion >= CONTINUED_REVISIONS_VERSION) {
    if (plan.revision > MAX_REVISION)
      return refusal('INVALID_ARGUMENT', { field: 'revision', most: MAX_REVISION })
    machine.revision = Math.max(machine.revision, plan.revision)
  }
  const restore = new Restore(run, plan, staging)
  try {
    yield* restore.remove()
    yield* restore.add(readPart)
    yield* restore.resumeObservers()
    restore.configureSlices()
  } catch (error) {
    if (error instanceof Stopped) return error.refused
    if (error instanceof MalformedError) return refusal('CORRUPTED', { problem: error.message })
    throw error
  }
  restore.removeParts()
  machine.revision = Math.max(machine.revision, restore.revision)
  const { removed, restored, expired } = restore
  return { removed, restored, expired, revision: machine.revision }
}

class Restore {
  removed = 0
  restored = 0
  /** Keys that were left out because their TTL had ended. */
  expired = 0
  readonly #run: Run
  readonly #plan: RestorePlan
  readonly #staging: Keyspace
  /** Revision of all its changes. */
  readonly revision: number
  readonly #indexes: RestoredIndexes
  /** The spaces to restore, by their ids in the records. */
  readonly #spaces: ReadonlyMap<number, { readonly space: Keyspace; readonly prefix: string }>
  /** Slices whose keys come from the backup, where they match the users' keys: they must not see these as changes. */
  readonly #suspended: readonly Observer[]
  /** The expired records of users in each frame, if a slice is suspended. */
  readonly #leftOut: Buffer[] = []

  constructor(run: Run, plan: RestorePlan, staging: Keyspace) {
    this.#run = run
    this.#plan = plan
    this.#staging = staging
    this.revision = nextRevision(run)
    this.#indexes = new RestoredIndexes(run.machine, plan, this.revision)
    const { machine } = run
    const users =
      plan.prefix === undefined ? [] : [[USERS, { space: machine.users, prefix: plan.prefix }] as const]
    this.#suspended = suspendObservers(machine, plan)
    const isSuspended = (name: string): boolean => this.#suspended.some(({ plugin }) => plugin === name)
    const plugins = Object.entries(plan.spaces).flatMap(([name, id]) => {
      const known = machine.spaceIds.get(name)
      if (known !== undefined && isDerived(machine, known) && !isSuspended(name)) return []
      const space = known === undefined ? makeSpace(machine, name, this.revision) : machine.spaces.get(known)!
      return [[id, { space, prefix: '' }] as const]
    })
    this.#spaces = new Map([...users, ...plugins])
  }

  *remove(): Generator<void> {
    const run = this.#run
    for (const { space, prefix } of this.#spaces.values()) {
      let last: string | undefined
      for (;;) {
        const keys = keysInOrder(space, last ?? prefix, last === undefined, STEP_KEYS)
        for (const key of keys) {
          if (!key.startsWith(prefix)) break
          const slot = find(space, key)
          if (dueAt(space, slot, run.machine.clusterTime)) {
            expireKey(run, space, slot, this.revision)
            this.#stopIfFailed()
          } else {
            this.#checkRules(space, { op: 'delete', key })
            deleteKey(run, space, slot, this.revision)
            if (space.id === USERS) this.removed++
          }
        }
        last = keys.at(-1)
        if (last === undefined || !last.startsWith(prefix)) break
        yield
      }
    }
  }

  *add(readPart: PartReader): Generator<void> {
    for (const frame of this.#frames(readPart)) yield* this.#addFrame(frame)
    this.#indexes.finish()
  }

  /** The restored keys of suspended slices still account for the users' keys that were left out: these expire now. */
  *resumeObservers(): Generator<void> {
    if (this.#suspended.length === 0) return
    observeChanges(this.#run.machine)
    if (this.expired === 0) return
    for (const records of this.#leftOut) {
      const reader = new Reader(records)
      for (let count = 1; reader.remaining > 0; count++) {
        const { key, value } = readRecord(reader)
        for (const observer of this.#suspended) observer.expiring(this.#run, key, value, this.revision)
        this.#stopIfFailed()
        if (count % STEP_KEYS === 0) yield
      }
      yield
    }
  }

  /** The settings of this cluster stay, but the restored keys of a slice may have been derived from others. */
  configureSlices(): void {
    const { machine } = this.#run
    const { revision } = machine
    for (const { space } of this.#spaces.values()) {
      const active = machine.active.get(space.id)
      if (active?.settings === undefined) continue
      runConfigure(this.#run, space, active)
      this.#stopIfFailed()
      // All changes of a restore have one revision, which the machine takes at the end.
      machine.revision = revision
    }
  }

  /** An expiry goes on without a slice that fails, but a restore that the slice cannot follow is refused. */
  #stopIfFailed(): void {
    const failure = this.#run.sliceFailures?.[0]
    if (failure !== undefined) throw new Stopped(new Failed(failure).refusal)
  }

  *#frames(readPart: PartReader): Generator<Reader> {
    const { staged, parts } = this.#plan
    const frames = new SnapshotFrameReader()
    for (let part = 0; part < parts; part++) {
      const bytes = readPart(part)
      if (!isBytes(bytes)) throw new Stopped(refusal('INVALID_ARGUMENT', { field: `${staged}${part}` }))
      yield* frames.read(bytes)
    }
    if (frames.partBytes > 0) throw new MalformedError('expected the end of a frame', frames.partBytes)
  }

  *#addFrame(frame: Reader): Generator<void> {
    if (frame.u8() !== RECORDS) return
    const id = frame.varint()
    if (id === FACTS) return this.#indexes.add(frame)
    const target = this.#spaces.get(id)
    if (target === undefined) return
    const { space, prefix } = target
    const keepsExpired = id === USERS && this.#suspended.length > 0
    const expired: Buffer[] = []
    for (let count = 1; frame.remaining > 0; count++) {
      const start = frame.offset
      const record = readRecord(frame)
      if (keepsExpired && this.#ttlMsOf(record.deadline) === undefined)
        expired.push(frame.buffer.subarray(start, frame.offset))
      if (record.key.startsWith(prefix)) this.#addRecord(space, record)
      if (count % STEP_KEYS === 0) yield
    }
    if (expired.length > 0) this.#leftOut.push(Buffer.concat(expired))
    yield
  }

  /** What is left of a record's TTL; 0 if it has none, undefined if it has ended. */
  #ttlMsOf(deadline: number): number | undefined {
    if (deadline === 0) return 0
    const ttlMs = deadline - this.#plan.clusterTime - this.#plan.elapsedMs
    return ttlMs > 0 ? ttlMs : undefined
  }

  #addRecord(space: Keyspace, { key, value, deadline }: SavedRecord): void {
    const ttlMs = this.#ttlMsOf(deadline)
    if (ttlMs === undefined) {
      if (space.id === USERS) this.expired++
      return
    }
    const { machine } = this.#run
    if (find(space, key) >= 0) throw new MalformedError(`duplicate key ${JSON.stringify(key)}`, 0)
    if (isTooLarge(machine, value.bytes)) {
      const details = { key, bytes: value.bytes, maxBytes: machine.settings.valueBytes }
      throw new Stopped(refusal('VALUE_TOO_LARGE', details))
    }
    this.#checkRules(space, { op: 'put', key, value })
    putKey(this.#run, space, -1, key, value, ttlMs, this.revision)
    if (space.id === USERS) this.restored++
  }

  #checkRules(space: Keyspace, op: DecodedOp): void {
    if (this.#run.machine.rules === undefined) return
    const refused = checkRules(this.#run, space, [op])
    if (refused !== undefined) throw new Stopped(refused)
    this.#stopIfFailed()
  }

  /** Deletes the staged records, so that a second command with the same plan is refused. */
  removeParts(): void {
    const { staged, parts } = this.#plan
    for (let part = 0; part < parts; part++) {
      const slot = find(this.#staging, `${staged}${part}`)
      if (slot >= 0) deleteKey(this.#run, this.#staging, slot, this.revision)
    }
  }
}

/** Removes the observers that the plan names from the rules, and returns them. */
function suspendObservers(machine: Machine, { observers = [], prefix, spaces }: RestorePlan): Observer[] {
  if (machine.settings.applyVersion < RESTORED_OBSERVERS_VERSION || prefix !== '') return []
  const all = machine.rules?.observers ?? []
  const suspended = all.filter(({ plugin }) => observers.includes(plugin) && Object.hasOwn(spaces, plugin))
  setRules(machine, { observers: all.filter((one) => !suspended.includes(one)) })
  return suspended
}

/** Whether the keys of a space may be derived from the users' keys. */
function isDerived({ active, slices }: Machine, space: number): boolean {
  const slice = active.get(space)
  return slice !== undefined && slices.get(slice.name)?.change !== undefined
}

/** Ends the restore with a refusal; the copy is discarded. */
class Stopped extends Error {
  readonly refused: Refused

  constructor(refused: Refused) {
    super(refused.refused)
    this.refused = refused
  }
}
