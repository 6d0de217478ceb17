/**
 * Creates and fills in the record of a call, which the event `call.finished` reports (store/call-events.ts). Each step
 * of the call adds what it learns, such as the caller's name or the changed keys.
 */
import type { Caller, Write } from '../../../core/api/hook-events.ts'
import type { Effect } from '../../../core/api/operations.ts'
import type { Key } from '../../../core/api/types.ts'
import type { TelemetryEvents } from '../../../core/telemetry.ts'

type Finished = TelemetryEvents['call.finished']

/**
 * The data of `call.finished`, filled in during the call. Listeners get this object itself, because a copy for each
 * call would cost more than most listeners do.
 */
export type CallRecord = { -readonly [N in keyof Finished]: Finished[N] }

/** What was called: the name of the operation, and the kind of effect that it can have, such as `read` or `write`. */
export interface Called {
  readonly name: string
  readonly effect: Effect
}

/** How far the change of an operation reaches. */
type Scope = Pick<Finished, 'isDryRun' | 'prefix'>

/** Returns the scope of a call of an operation, given its input, which need not be valid. */
export function scopeOf(
  { isAdminChange }: { readonly isAdminChange?: boolean | undefined },
  { dryRun, prefix }: { readonly dryRun?: unknown; readonly prefix?: unknown },
): Scope | undefined {
  const hasPrefix = isAdminChange === true && typeof prefix === 'string' && prefix !== ''
  if (!hasPrefix && dryRun !== true) return undefined
  return { ...(hasPrefix && { prefix }), ...(dryRun === true && { isDryRun: true }) }
}

/** Describes a call that reaches a plugin without going through the store, such as a subcommand of the command line. */
export interface CalledVerb extends Called, Scope {
  /** The name of the caller. Undefined if the caller has not been identified. */
  readonly actor: string | undefined
  /** What the call acts on other than keys, such as the id of a token or the name of a role. */
  readonly target: string | undefined
  /** Set if the call has not been authorized yet. The plugins' `authorize` hooks must see it, and may refuse it. */
  readonly toAdmit?: { readonly isDryRun: boolean } | undefined
}

/** The fields of a record that few calls set. `callRecord` leaves them out. */
type Rare =
  | 'within'
  | 'target'
  | 'changedKeys'
  | 'prefix'
  | 'isDryRun'
  | 'outcome'
  | 'records'
  | 'trace'
  | 'isPart'
  | 'isCount'
  | 'touchesNonRecord'
  | 'isRefused'
  | 'isRenewed'
  | 'ttl'

/**
 * Creates the record of a call. The `Rare` fields are added only when they are set, because a larger object takes
 * longer to create. Until then they are absent, which a listener reads as undefined.
 *
 * @param within the name of the plugin's operation that makes this call on behalf of its own caller, if any.
 */
export function callRecord({ name, effect }: Called, caller: Caller, within?: string): CallRecord {
  const common: Omit<CallRecord, Rare> = {
    call: 0,
    operation: name,
    caller,
    actor: undefined,
    code: 'OK',
    durationMs: 0,
    endedMs: 0,
    effect,
    keys: undefined,
    revision: undefined,
    attempts: 0,
    consistency: undefined,
    hasTtl: undefined,
    compressed: false,
  }
  const record = common as CallRecord
  if (within !== undefined) record.within = within
  return record
}

/**
 * Notes in the record whether any of a call's validated writes has a TTL. `ttl` gets that TTL in seconds, but stays
 * undefined if the writes have different TTLs.
 */
export function recordTtl(record: CallRecord | undefined, writes: readonly Write[]): void {
  if (record === undefined) return
  let firstMs: number | undefined
  let isSame = true
  for (const write of writes) {
    if (write.op === 'delete' || write.ttlMs === undefined) continue
    firstMs ??= write.ttlMs
    isSame &&= write.ttlMs === firstMs
  }
  if (firstMs === undefined) return
  record.hasTtl = true
  record.ttl = isSame ? firstMs / 1000 : undefined
}

/** The fields of a write's result that show whether the write has changed anything. */
interface Done {
  readonly revision?: unknown
  readonly deleted?: unknown
  readonly touched?: unknown
}

/**
 * Returns the revision that a write has created, given the write's result. Undefined if the write changed nothing, such
 * as a `delete` of an absent key, whose result carries the revision of some other write.
 *
 * A batch or a transaction has a list of results. All its changes share one revision, so the first change is enough.
 */
export function revisionIn(result: unknown): number | undefined {
  const all = Array.isArray(result)
    ? result
    : (result as { readonly results?: unknown } | null | undefined)?.results
  return Array.isArray(all) ? revisionOf((all as Done[]).find(hasChanged)) : revisionOf(result as Done)
}

/**
 * Notes in the record which keys a batch or a transaction has changed, unless these are all the keys that it names.
 *
 * @param steps the keys or the operations that have run, one for each of the `results`.
 */
export function recordChanges(
  record: CallRecord,
  steps: readonly (Key | { readonly key: Key })[],
  results: readonly object[],
): void {
  const changed = steps.filter((_, at) => hasChanged(results[at]))
  // Assign in both cases, because a transaction function may commit again after a conflict.
  record.changedKeys =
    changed.length === record.keys?.length
      ? undefined
      : changed.map((step) => (typeof step === 'string' ? step : step.key))
}

const hasChanged = (done: Done | null | undefined): boolean =>
  typeof done?.revision === 'number' && done.deleted !== false && done.touched !== false

const revisionOf = (done: Done | null | undefined): number | undefined =>
  hasChanged(done) ? (done!.revision as number) : undefined
