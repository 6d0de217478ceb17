/**
 * Writes the record of this cluster's founding (records.ts). A backup destination that refuses it holds up nothing: `unsafe` says
 * so, and the write is repeated. Every member checks when it starts, because the founder may be gone.
 */
import { type Context, untraced, withDeadline } from '../../../engine/plugin.ts'
import { whenReady } from '../leftovers.ts'
import type { Backups } from '../backups.ts'
import type { FoundingRecord } from './questions.ts'
import { tagOf } from './records.ts'

const AGAIN_MS = 15_000
/** The longest wait for a backup destination that the start does not depend on. */
const PATIENCE_MS = 10_000

/** Like `work`, but rejects after `PATIENCE_MS`; the work then goes on. */
export function briefly<T>({ clock }: Pick<Context, 'clock'>, work: Promise<T>): Promise<T> {
  const fail = (): never => {
    throw new Error(`no answer within ${PATIENCE_MS} ms`)
  }
  return withDeadline(clock, PATIENCE_MS, work, fail, { keepAlive: true })
}

export class Recorder {
  readonly #ctx: Context
  readonly #backups: Backups
  /** The write that runs or has succeeded. */
  #writing: Promise<void> | undefined
  #problem: string | undefined

  constructor(ctx: Context, backups: Backups) {
    this.#ctx = ctx
    this.#backups = backups
  }

  /** Writes the record once the node is ready, and retries until that succeeds. Must be called during `setup`. */
  watch(): void {
    const ctx = this.#ctx
    const { clock, signal } = ctx
    let timer: ReturnType<typeof clock.after> | undefined
    const attempt = async (): Promise<void> => {
      await this.record(ctx.state.beganAs)
      if (this.#problem !== undefined && !signal.aborted) timer = clock.after(AGAIN_MS, () => void attempt())
    }
    signal.addEventListener('abort', () => clock.cancel(timer))
    ctx.unsafe(() => this.#problem)
    // `whenReady` rejects only when the node closes.
    ctx.onReady(() => void untraced(() => whenReady(ctx).then(attempt, () => undefined)))
  }

  /** Writes the record, unless it exists. Never rejects. */
  async record(kind: FoundingRecord['kind'] | undefined): Promise<void> {
    if (kind === undefined) return
    const { log, signal } = this.#ctx
    this.#writing ??= this.#write(kind).catch((error: unknown) => {
      this.#writing = undefined
      throw error
    })
    await briefly(this.#ctx, this.#writing).catch((error: Error) => {
      const problem = `the founding of this cluster is not recorded in ${this.#backups.place.name}: ${error.message}. Until it can write there, a former cluster that returns may issue lower fencing tokens`
      if (this.#problem === undefined && !signal.aborted) log.warn(problem)
      this.#problem = problem
    })
  }

  async #write(kind: FoundingRecord['kind']): Promise<void> {
    const { clock, signal, state, store } = this.#ctx
    const { clusterId: cluster, revision } = await store.status()
    const record = { tag: tagOf(state.clusterName), cluster, createdMs: clock.wallMs(), revision, kind }
    await this.#backups.evidence.record(record, signal)
    this.#problem = undefined
  }
}
