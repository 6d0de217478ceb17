/**
 * Finds out whether a series of writes would be refused, without applying them. The command line's dry runs use this,
 * and so does a delete by query with `dryRun`.
 *
 * The caller creates a `DryRun`, and passes the writes to it in batches. For each batch, the node runs `checkBatch`:
 *
 * 1. It authorizes the batch, and builds its command with the code of a real write, including the `write` hooks.
 * 2. It checks that this batch and the earlier ones together fit into the memory quota.
 * 3. If the batch could break a rule, it applies the command to a `Trial`, which is a copy of the node's state machine.
 *    A rule is a unique index, or code of a plugin that observes changes of keys and can refuse them.
 *
 * The command never goes into the replicated log. Between batches, the node remembers the series as a run with an id.
 * So if two batches put the same email address under a unique index, the second batch is refused.
 */
import type { Write } from '../../../core/api/hook-events.ts'
import type { Store } from '../../api/store.ts'
import type { TxnRequest } from '../../../core/api/types.ts'
import type { Timer } from '../../../core/base/time.ts'
import { ConcordError, refusedAs } from '../../../core/errors.ts'
import {
  type Command,
  type Machine,
  type MemoryUse,
  Trial,
  addUse,
  decodeCommand,
  encodeBatch,
  growthBy,
  memoryUse,
  noUse,
} from '../../../core/machine/index.ts'
import { checkFits } from '../../node/large-changes.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { admitLinearizably } from '../access/admission.ts'
import { type Call, OPTIONS } from '../options/call-options.ts'
import { hiddenViolation } from '../access/hidden-keys.ts'
import { type StoreOperation, storeOperation } from './store-operation.ts'
import type { Backend } from '../backend.ts'
import type { StoreMethods } from './store-methods.ts'
import { andThen } from '../access/transforms.ts'
import { checkTxn } from '../txn/conditions.ts'
import { readsOf } from '../txn/txn.ts'
import { encodeBare, whenEncoded } from '../write/bare-command.ts'
import { copyWrites } from '../write/copied-values.ts'
import { accessOf } from '../write/requested-write.ts'
import { INVOKE } from './internal.ts'
import { sizeLimitsOf } from '../../node/size-limits.ts'

/**
 * The limit on unfinished dry runs per node. Each takes a few hundred bytes, plus the copy of the state machine if it
 * holds one.
 */
const MAX_RUNS = 10_000
/** A run without a further batch is forgotten after this time. */
const IDLE_MS = 30_000

/** Checks a series of writes without applying them. Each batch sees the effects of the earlier ones. */
export class DryRun {
  readonly #store: InstanceType<typeof StoreMethods>
  /** The id under which the node remembers this run. Undefined until the first batch has passed. */
  #id: number | undefined
  /**
   * True if unique indexes and the rules of plugins were not checked for some batch. Either the node had no memory
   * for a copy of its state, or another dry run held one.
   */
  hasSkippedRules = false

  /** @param store the store with the caller's permissions. It may belong to this node, or come from `connect()`. */
  constructor(store: Store) {
    this.#store = store as InstanceType<typeof StoreMethods>
  }

  /**
   * Rejects with the error that the writes in `success` would get: for permissions, hooks, sizes, the memory quota,
   * unique indexes and the rules of plugins. For the keys in `compare`, it checks only the permission `read`, and not
   * the revisions.
   */
  async check(request: Pick<TxnRequest, 'compare' | 'success'>): Promise<void> {
    const { id, hasSkippedRules } = (await this.#store[INVOKE](dryRun, request, this.#id)) as Checked
    this.#id = id
    this.hasSkippedRules ||= hasSkippedRules
  }

  /**
   * Ends the dry run, so that the node frees its copy of the state machine now instead of after 30 s. Never rejects.
   */
  async end(): Promise<void> {
    if (this.#id !== undefined) await this.check({ success: [] }).catch(() => undefined)
  }
}

interface Checked {
  readonly id: number
  readonly hasSkippedRules: boolean
}

/**
 * The internal store method that `DryRun` calls. It checks one batch of the run whose id is `run`, or starts a new run
 * if there is no id. A request without writes ends the run, and so does a batch whose command is refused.
 */
export const dryRun: StoreOperation = storeOperation<TxnRequest, unknown>({
  name: 'dryRun',
  params: { request: 'request', run: 'optional' },
  options: OPTIONS.call,
  effect: 'read',
  result: 'data',
  run: checkBatch,
})

interface OpenRun {
  /** The caller that has started the run. Nobody else may continue it. */
  readonly actor: string | undefined
  /** The memory that the batches so far would add. */
  readonly growth: MemoryUse
  /** The copy of the state machine. It is made for the first batch that could break a rule, if there is room. */
  trial: Promise<Trial> | undefined
  timer: Timer
}

/** The open runs of each node. The node's log serves as the key. */
const openRuns = new WeakMap<ReplicatedLog, { readonly byId: Map<unknown, OpenRun>; lastId: number }>()

/** Checks one batch on the node. `runId` is the id of the run, or null or undefined for its first batch. */
async function checkBatch(
  backend: Backend,
  checked: Call,
  request: TxnRequest,
  runId: unknown,
): Promise<Checked> {
  const { log, admission, clock } = backend
  const call = { ...checked, isDryRun: true }
  const txn = checkTxn(request, sizeLimitsOf(log).batch)
  const writes = copyWrites(txn.success.filter((op): op is Write => op.op !== 'get')).own
  // Authorize the batch under the name of the method that would really write it.
  const name = txn.compares.length > 0 ? 'txn' : writes[0]?.op === 'delete' ? 'deleteMany' : 'putMany'
  const admitted = await admitLinearizably(log, admission, name, accessOf(writes, readsOf(txn)), call)
  const { actor } = admitted.request

  const runs = openRuns.get(log) ?? { byId: new Map<unknown, OpenRun>(), lastId: 0 }
  openRuns.set(log, runs)
  const id = (runId as number | null | undefined) ?? ++runs.lastId
  const run = runId == null ? newRun(runs.byId.size, actor) : runs.byId.get(id)
  if (run === undefined || run.actor !== actor)
    throw new ConcordError(
      'CONFLICT',
      'this node no longer has the earlier batches of the dry run; start it again',
    )
  if (run.timer !== undefined) clock.cancel(run.timer)
  runs.byId.set(id, run)
  let hasSkippedRules = false
  try {
    if (writes.length === 0) {
      runs.byId.delete(id)
      return { id, hasSkippedRules: false }
    }
    // Wait until this node has caught up with the leader. Then run the hooks, and encode the command.
    await log.readPoint('leader', 0, call)
    const preparing = andThen(admission.values.runWriteHooks(admitted.request, writes), (rewritten) =>
      whenEncoded(encodeBare(backend, rewritten, call, encodeBatch), (bare) => bare.command),
    )
    const encoded = await log.within(Promise.resolve(preparing), call)
    const command = decodeCommand(encoded) as Command & { kind: 'batch' }
    checkMemory(log, run, command)
    if (mayBreakRules(log.machine, command)) {
      run.trial ??= newTrial(log, runs.byId.values())
      hasSkippedRules = run.trial === undefined
      // `batch` returns a result only if the command is refused.
      const result = (await run.trial)?.batch({ ...command, header: { ...command.header, actor } })
      if (result !== undefined) {
        const { refused, details } = result
        // The details of a violation may name a key that the caller must not see. `hiddenViolation` leaves it out.
        throw hiddenViolation(admission, admitted.request, refused, details) ?? refusedAs(refused, details)
      }
    }
  } catch (error) {
    runs.byId.delete(id)
    throw error
  }
  run.timer = clock.after(IDLE_MS, () => void runs.byId.delete(id))
  return { id, hasSkippedRules }
}

function newRun(open: number, actor: string | undefined): OpenRun {
  if (open >= MAX_RUNS)
    throw new ConcordError('OVERLOADED', `${MAX_RUNS} dry runs are in progress on this node`)
  return { actor, growth: noUse(), trial: undefined, timer: undefined }
}

/**
 * Adds the memory that the command would use to the run's total, and throws if the total exceeds the quota. A command
 * that needs no additional memory always passes.
 */
function checkMemory(log: ReplicatedLog, run: OpenRun, command: Command): void {
  const growth = growthBy(log.machine, command)
  addUse(run.growth, growth)
  if (growth.bytes <= 0 && growth.heapBytes <= 0) return
  checkFits('this write', log.status().memory, addUse(memoryUse(log.machine), run.growth), noUse())
}

/**
 * Whether the batch touches a key that a plugin observes, or writes a key under the prefix of a unique index. A
 * deletion cannot violate a unique index.
 */
const mayBreakRules = ({ rules }: Machine, { ops }: Command & { kind: 'batch' }): boolean =>
  rules !== undefined &&
  ops.some(
    ({ op, key }) =>
      rules.observers.some((observer) => observer.observes(key)) ||
      (op !== 'delete' && rules.uniques.some(([, { definition }]) => key.startsWith(definition.prefix))),
  )

/**
 * Starts to copy the state machine. Returns undefined if another run has a copy already, or if a copy does not fit into
 * the node's memory.
 */
function newTrial(log: ReplicatedLog, open: Iterable<OpenRun>): Promise<Trial> | undefined {
  if ([...open].some(({ trial }) => trial !== undefined)) return undefined
  const use = memoryUse(log.machine)
  try {
    checkFits('a dry run', log.status().memory, noUse(), addUse({ ...use }, use))
  } catch {
    return undefined
  }
  return inSteps(log, Trial.of(log.machine))
}

/** Runs the steps, and yields to the event loop between them. */
export async function inSteps<T>(log: Pick<ReplicatedLog, 'pause'>, steps: Generator<void, T>): Promise<T> {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
    await log.pause()
  }
}
