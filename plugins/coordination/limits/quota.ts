/**
 * Keeps the counters within their share of the memory quota. Like the quota itself, the node that receives a call decides
 * this before it proposes: `apply` does not depend on it, so members may have different options and versions.
 */
import {
  ConcordError,
  type Context,
  type Counter,
  LogThrottle,
  type OperationCall,
} from '../../../core/plugin.ts'
import type { CoordinationConfig } from '../options.ts'
import type { CountCommand } from './count.ts'
import { countName, counterName } from './records.ts'
import { BLOCKS_VERSION, HOLDS_VERSION, type LimitAnswer, type LimitCommand, type Take } from './slice.ts'
import type { LimitCountResult, LimitResult, LimitWhenFull } from './types.ts'

type Proposer = Pick<OperationCall<unknown, LimitCommand, LimitAnswer>, 'propose' | 'space'>
type Counting = Take | CountCommand
type Counted = LimitResult | LimitCountResult
type Memory = ReturnType<Context['space']['local']['memory']>

/** Such a command adds no counter, so it is accepted at the memory quota. */
export const ADDS_NOTHING = { freesMemory: true } as const

/** More than a new counter takes, on the heap or in total. */
const bytesFor = (key: string): number => 192 + 2 * key.length
/** Between two measurements, calls that could add this much pass without a look-up of their counter. */
const MAX_ALLOWANCE_BYTES = 64 * 1024
const ALLOWANCE_SHARE_OF_FREE = 1 / 16

export class CounterQuota {
  readonly #ctx: Omit<Context, 'slice'>
  readonly #config: CoordinationConfig
  readonly #overflows: Counter<'result'>
  readonly #warnings: LogThrottle
  /** The names of new counters that are proposed, and not applied yet. */
  readonly #pending = new Set<string>()
  #pendingBytes = 0
  #allowanceBytes = 0
  /** What was left of the share at `#measuredAt`, a revision of the store. */
  #freeBytes = 0
  #measuredAt = -1

  constructor(ctx: Omit<Context, 'slice'>, config: CoordinationConfig) {
    this.#ctx = ctx
    this.#config = config
    this.#warnings = new LogThrottle(ctx.clock)
    this.#overflows = ctx.metrics.counter({
      name: 'limit_overflows',
      help: 'Calls of a rate limit at this node whose new counter had no room, by what whenFull made of them.',
      labels: ['result'],
    })
    // From 0 on, so that an increase includes the first call.
    ctx.onReady(() => {
      for (const result of ['error', 'allow', 'refuse']) this.#overflows.add(0, { result })
    })
    ctx.metrics.gauge({
      name: 'limit_memory',
      unit: 'ratio',
      help: 'How much of their share of the memory quota the counters of rate limits use; 1 is all of it.',
      collect: (set) => {
        const { usedBytes, heapUsedBytes, store } = ctx.space.local.memory()
        const share = config.limitsMemoryShare
        set(Math.max(usedBytes / shareOfQuota(store, share), heapUsedBytes / store.heapQuotaBytes / share))
      },
    })
  }

  /** Proposes a command that may create a counter. If a new counter would exceed the share or the quota, `whenFull` decides instead. */
  take(call: Proposer, command: Take, whenFull?: LimitWhenFull): Promise<LimitResult>
  take(call: Proposer, command: CountCommand, whenFull?: LimitWhenFull): Promise<LimitCountResult>
  take(call: Proposer, command: Counting, whenFull = this.#config.limitsWhenFull): Promise<Counted> {
    const bytes = bytesFor(command[1])
    if (bytes > this.#allowanceBytes) this.#measure()
    if (bytes <= this.#allowanceBytes) {
      this.#allowanceBytes -= bytes
      return this.#proposeNew(call, command, whenFull)
    }
    const name = nameOf(command)
    if (this.#pending.has(name) || this.#ctx.space.local.revision(name) !== 0)
      return proposeExisting(call, command)
    if (this.#pendingBytes + bytes > this.#freeBytes) return this.#withoutRoom(call, command, whenFull)
    this.#pending.add(name)
    this.#pendingBytes += bytes
    return this.#proposeNew(call, command, whenFull, () => {
      this.#pending.delete(name)
      this.#pendingBytes -= bytes
    })
  }

  #measure(): void {
    const { local } = this.#ctx.space
    const revision = local.storeRevision()
    if (revision === this.#measuredAt) return
    this.#measuredAt = revision
    const memory = local.memory()
    this.#freeBytes = freeBytesOf(memory, this.#config.limitsMemoryShare)
    const { store } = memory
    const freeBytes = Math.min(this.#freeBytes - this.#pendingBytes, freeBytesOf({ ...store, store }, 1))
    this.#allowanceBytes = Math.min(MAX_ALLOWANCE_BYTES, freeBytes * ALLOWANCE_SHARE_OF_FREE)
  }

  /** The node may still refuse the command, by the quota of the whole store. */
  #proposeNew(
    call: Proposer,
    command: Counting,
    whenFull: LimitWhenFull,
    onSettled?: () => void,
  ): Promise<Counted> {
    const proposed = call.propose<Counted>(command, versionOf(command))
    return (onSettled === undefined ? proposed : proposed.finally(onSettled)).catch((error: unknown) => {
      if (!ConcordError.is(error) || error.code !== 'MEMORY_FULL') throw error
      return this.#withoutRoom(call, command, whenFull, error)
    })
  }

  /** @param refusal by the quota of the whole store. */
  async #withoutRoom(
    call: Proposer,
    command: Counting,
    whenFull: LimitWhenFull,
    refusal?: ConcordError,
  ): Promise<Counted> {
    this.#allowanceBytes = 0
    // A member that restarts with more memory raises the quota without a new revision.
    this.#measuredAt = -1
    // Another node may have created the counter, and this one may not have applied that yet.
    const existing = await call.space.getEntry(nameOf(command), { consistency: 'leader' })
    if (existing !== undefined) return proposeExisting(call, command)

    this.#overflows.add(1, { result: whenFull })
    const count = this.#warnings.add()
    const errorOf = (): ConcordError => refusal ?? this.#shareIsFull()
    if (count > 0)
      this.#ctx.log.warn({ count, whenFull }, `new keys of rate limits are not counted: ${errorOf().message}`)
    if (whenFull === 'error') throw errorOf()
    if (command[0] === 'count')
      return { ok: whenFull === 'allow', count: command[4], resetMs: command[3], existed: false }
    const [, , limit, resetMs, cost] = command
    const used = whenFull === 'allow' ? cost : limit
    return { ok: whenFull === 'allow', remaining: limit - used, resetMs, used }
  }

  #shareIsFull(): ConcordError {
    const { limitedBy: member, ...details } = this.#ctx.space.local.memory().store
    const { limitsMemoryShare } = this.#config
    const text =
      `the counters of rate limits have filled their share (${limitsMemoryShare}) of the memory quota of ${member}; ` +
      'wait until their windows end, reset them by prefix, or raise plugins.coordination.limitsMemoryShare'
    return new ConcordError('MEMORY_FULL', text, { details: { member, ...details, limitsMemoryShare } })
  }
}

const nameOf = (command: Counting): string =>
  command[0] === 'count' ? countName(command[1]) : counterName(command[1], command[0], command[3])

/** Undefined for a command of the first version. */
function versionOf(command: Counting): { readonly version: number } | undefined {
  if (command.length > 6) return { version: HOLDS_VERSION }
  return command.length > 5 || command[0] === 'count' ? { version: BLOCKS_VERSION } : undefined
}

/** The counter may end before the command is applied; the new one then takes its place. */
const proposeExisting = (call: Proposer, command: Counting): Promise<Counted> =>
  call.propose<Counted>(command, { ...ADDS_NOTHING, ...versionOf(command) })

/** `share` refers to the quota by memory. Where the volume allows less, counters may take half of that, or a larger share. */
const shareOfQuota = (
  { quotaBytes, memoryQuotaBytes = quotaBytes }: Memory['store'],
  share: number,
): number => Math.min(memoryQuotaBytes * share, quotaBytes * Math.max(share, 1 / 2))

/** Of the fuller of the two quotas. */
const freeBytesOf = ({ usedBytes, heapUsedBytes, store }: Memory, share: number): number =>
  Math.min(shareOfQuota(store, share) - usedBytes, store.heapQuotaBytes * share - heapUsedBytes)
