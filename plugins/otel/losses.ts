/** The SDK silently drops the spans and metrics that a receiver does not accept. This file logs a warning about them. */
import { LogThrottle, type Context } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'

/** `ExportResultCode.SUCCESS` of `@opentelemetry/core`. */
const SUCCESS = 0

/** The common part of span and metric exporters. */
interface Exporting<Batch> {
  export(batch: Batch, done: (result: { code: number; error?: Error }) => void): void
}

/**
 * Makes an exporter log its failed exports, at most once a minute.
 *
 * @param count how many spans or metrics a batch has.
 */
export function warnOfLosses<Batch>(
  exporter: Exporting<Batch>,
  subject: 'spans' | 'metrics',
  count: (batch: Batch) => number,
  { context, ROOT_CONTEXT }: Pick<Api, 'context' | 'ROOT_CONTEXT'>,
  { clock, log }: Pick<Context, 'clock' | 'log'>,
): void {
  const throttle = new LogThrottle(clock)
  const send = exporter.export.bind(exporter)
  exporter.export = (batch, done) =>
    send(batch, (result) => {
      const lost = result.code === SUCCESS ? 0 : throttle.add(count(batch))
      // Only the message is logged. The error also holds the receiver's response, which may repeat a secret header.
      const reason = result.error?.message
      const warn = (): void =>
        log.warn({ lost, reason }, `${subject} are lost: the receiver did not accept them`)
      // An export runs in the async context of the call that triggered it, but does not belong to its trace.
      if (lost > 0) context.with(ROOT_CONTEXT, warn)
      done(result)
    })
}
