/**
 * Dry runs of writes. A batch is authorized, and the code of a real write builds its command (write.ts). Instead of
 * being proposed, the command is checked against the memory quota, and tried on a copy of the machine if the machine
 * has rules.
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
import { checkFits } from '../../node/memory-quota.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { admitLinearizably } from '../admission.ts'
import { type Call, OPTIONS } from '../call-options.ts'
import { hiddenViolation } from '../hidden-keys.ts'
import { type Backend, type StoreOperation, storeOperation } from '../operation.ts'
import type { StoreMethods } from '../store-methods.ts'
import { checkTxn } from '../txn/conditions.ts'
import { readsOf } from '../txn/txn.ts'
import { copyWrites } from './copied-values.ts'
import { accessOf, prepareWrite } from './write.ts'
import { INVOKE } from '../internal.ts'

/** A run takes a few hundred bytes, except the one that has the copy. */
const MAX_RUNS = 10_000
/** A run without a further batch is forgotten after this time. */
const IDLE_MS = 30_000

/** Checks a series of writes without applying them. Each batch sees the effects of the earlier ones. */
export class DryRun {
  readonly #store: InstanceType<typeof StoreMethods>
  #id: number | undefined
  /**
   * True if unique indexes and the rules of plugins were not checked for some batch: the node had no memory for a copy of
   * its state, or another dry run held one.
   */
  hasSkippedRules = false

  /** @param store with the rights of the caller; of this node, or of `connect()`. */
  constructor(store: Store) {
    this.#store = store as InstanceType<typeof StoreMethods>
  }

  /**
   * Rejects with the error that the writes in `success` would get: for permissions, hooks, sizes, the memory quota,
   * unique indexes and the rules of plugins. The keys in `compare` need the permission `read`, and are not compared.
   */
  async check(request: Pick<TxnRequest, 'compare' | 'success'>): Promise<void> {
    const { id, hasSkippedRules } = (await this.#store[INVOKE](dryRun, request, this.#id)) as Checked
    this.#id = id
    this.hasSkippedRules ||= hasSkippedRules
  }

  /** Releases the node's copy of its state, which otherwise happens after 30 s. Never rejects. */
  async end(): Promise<void> {
    if (this.#id !== undefined) await this.check({ success: [] }).catch(() => undefined)
  }
}

interface Checked {
  readonly id: number
  readonly hasSkippedRules: boolean
}

/** One batch of the run with this id, or of a new one. A request without writes ends the run. */
export const dryRun: StoreOperation = storeOperation<TxnRequest, unknown>({
  name: 'dryRun',
  params: { request: 'request', run: 'optional' },
  options: OPTIONS.call,
  effect: 'read',
  result: 'data',
  run: checkBatch,
})

interface OpenRun {
  readonly actor: string | undefined
  /** What the earlier batches would add. */
  readonly growth: MemoryUse
  trial: Promise<Trial> | undefined
  timer: Timer
}

/** By the log of their node. */
const openRuns = new WeakMap<ReplicatedLog, { readonly byId: Map<unknown, OpenRun>; lastId: number }>()

async function checkBatch(
  backend: Backend,
  checked: Call,
  request: TxnRequest,
  given: unknown,
): Promise<Checked> {
  const { log, admission, clock } = backend
  const call = { ...checked, isDryRun: true }
  const txn = checkTxn(request, log.machine.settings.batch)
  const writes = copyWrites(txn.success.filter((op): op is Write => op.op !== 'get')).own
  const name = txn.compares.length > 0 ? 'txn' : writes[0]?.op === 'delete' ? 'deleteMany' : 'putMany'
  const admitted = await admitLinearizably(log, admission, name, accessOf(writes, readsOf(txn)), call)
  const { actor } = admitted.request

  const runs = openRuns.get(log) ?? { byId: new Map<unknown, OpenRun>(), lastId: 0 }
  openRuns.set(log, runs)
  const id = (given as number | null | undefined) ?? ++runs.lastId
  const run = given == null ? newRun(runs.byId.size, actor) : runs.byId.get(id)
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
    await log.readPoint('leader', 0, call)
    const preparing = prepareWrite(backend, admitted, writes, call, encodeBatch, () => true)
    const { bare } = await log.within(Promise.resolve(preparing), call)
    const command = decodeCommand(bare!.command) as Command & { kind: 'batch' }
    checkMemory(log, run, command)
    if (mayBreakRules(log.machine, command)) {
      run.trial ??= newTrial(log, runs.byId.values())
      hasSkippedRules = run.trial === undefined
      const result = (await run.trial)?.batch({ ...command, header: { ...command.header, actor } })
      if (result !== undefined) {
        const { refused, details } = result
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

function checkMemory(log: ReplicatedLog, run: OpenRun, command: Command): void {
  const growth = growthBy(log.machine, command)
  addUse(run.growth, growth)
  if (growth.bytes <= 0 && growth.heapBytes <= 0) return
  checkFits('this write', log.status().memory, addUse(memoryUse(log.machine), run.growth), noUse())
}

/** A deletion cannot violate a unique index. */
const mayBreakRules = ({ rules }: Machine, { ops }: Command & { kind: 'batch' }): boolean =>
  rules !== undefined &&
  ops.some(
    ({ op, key }) =>
      rules.observers.some((observer) => observer.observes(key)) ||
      (op !== 'delete' && rules.uniques.some(([, { definition }]) => key.startsWith(definition.prefix))),
  )

/** A node holds one copy at most, and only if it fits. */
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
