/**
 * Runs the lifecycle functions of plugins, with a time limit and with errors that name the plugin and the step.
 * During a shutdown no failure stops the rest; all failures are reported together, at the end.
 */
import { withDeadline } from '../../core/base/time.ts'
import { ConcordError, messageOf } from '../../core/errors.ts'
import type { Clock } from '../ports.ts'

export type Step = 'setup' | 'ready' | 'drain' | 'close'

export type Handler = () => void | Promise<void>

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

  async run(plugin: string, step: Step, fn: () => unknown): Promise<unknown> {
    const details = { plugin, step }
    const onTimeout = (): never => {
      const text = `plugin "${plugin}": ${step} did not end within ${this.#limitMs} ms`
      throw new ConcordError('PLUGIN_TIMEOUT', text, { details })
    }
    try {
      // The synchronous part of the step counts, too.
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
      // Errors of the host (a late tap, a missing plugin), of the options and of a directory lock already name the cause.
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

/** Throws the only failure, or `PLUGIN_FAILED` whose cause is an `AggregateError` of all. */
export function throwAll(step: Step, failed: readonly Error[]): void {
  if (failed.length === 0) return
  if (failed.length === 1) throw failed[0] as Error
  const text = `${failed.length} functions of plugins failed to ${step}: ${failed.map((error) => error.message).join('; ')}`
  throw new ConcordError('PLUGIN_FAILED', text, {
    cause: new AggregateError(failed, text),
    details: { step },
  })
}
