/**
 * Runs the functions with which plugins start and stop, so that a plugin that hangs or throws is named in the error,
 * and is not waited for forever.
 *
 * A plugin's life has four steps: `setup`, then `ready` when the node runs, `drain` when the node begins to shut down,
 * and finally `close`. Each function of a step gets the same time limit.
 *
 * During a shutdown, one failure must not keep the other functions from cleaning up. So `runAll` collects the failures,
 * and `throwAll` reports them together at the end of the step.
 */
import { withDeadline } from '../../core/base/time.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import type { Clock } from '../ports.ts'

export type Step = 'setup' | 'ready' | 'drain' | 'close'

export type Handler = () => void | Promise<void>

/** Advice that is appended to the error if a plugin's `onReady` function fails because there is no leader. */
const NO_LEADER_YET =
  '. The first node of a cluster has no leader while it opens: do not await a write or a linearizable read in onReady. ' +
  'To bring options into a slice, declare slice.settings'

export class Steps {
  readonly #clock: Clock
  readonly #limitMs: number

  constructor(clock: Clock, limitMs: number) {
    this.#clock = clock
    this.#limitMs = limitMs
  }

  /**
   * Calls `fn`, and returns its result. If the time limit passes, it stops waiting, but cannot stop `fn`.
   *
   * @throws `PLUGIN_TIMEOUT` - the time limit has passed. `PLUGIN_FAILED` - `fn` threw. Some errors that already name
   *   their cause are passed on unchanged.
   */
  async run(plugin: string, step: Step, fn: () => unknown): Promise<unknown> {
    const details = { plugin, step }
    const onTimeout = (): never => {
      const text = `plugin "${plugin}": ${step} did not end within ${this.#limitMs} ms`
      throw new ConcordError('PLUGIN_TIMEOUT', text, { details })
    }
    try {
      // Compute the deadline before calling `fn`, so that the time until its first `await` counts too.
      const endMs = this.#clock.monotonicMs() + this.#limitMs
      const work = Promise.resolve(fn())
      return await withDeadline(
        this.#clock,
        Math.max(0, endMs - this.#clock.monotonicMs()),
        work,
        onTimeout,
        { keepAlive: true },
      )
    } catch (error) {
      // Pass on the errors that already name their cause. These are errors about plugins (such as a hook that was added
      // too late, or a missing plugin), invalid options, and a directory that is locked.
      if (ConcordError.is(error) && /^(?:PLUGIN_|CONFIG_INVALID$|DIRECTORY_LOCKED$)/.test(error.code)) {
        throw error
      }
      const hint =
        step === 'ready' && ConcordError.is(error) && error.code === 'NO_LEADER' ? NO_LEADER_YET : ''
      throw new ConcordError(
        'PLUGIN_FAILED',
        `plugin "${plugin}": ${step} failed: ${messageOf(error)}${hint}`,
        {
          cause: error,
          details,
        },
      )
    }
  }

  /** Runs all handlers, even if some fail; failures go into `failed`. */
  async runAll(plugin: string, step: Step, handlers: readonly Handler[], failed: Error[]): Promise<void> {
    for (const handler of handlers) {
      try {
        await this.run(plugin, step, handler)
      } catch (error) {
        failed.push(error as Error)
      }
    }
  }
}

/**
 * Does nothing if `failed` is empty. Throws a single failure as it is. For several failures, throws `PLUGIN_FAILED`
 * with an `AggregateError` of them all as its cause.
 */
export function throwAll(step: Step, failed: readonly Error[]): void {
  if (failed.length === 0) return
  if (failed.length === 1) throw failed[0] as Error
  const text = `${failed.length} functions of plugins failed to ${step}: ${failed.map((error) => error.message).join('; ')}`
  throw new ConcordError('PLUGIN_FAILED', text, {
    cause: new AggregateError(failed, text),
    details: { step },
  })
}
