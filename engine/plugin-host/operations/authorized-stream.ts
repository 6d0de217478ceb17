/** Keeps a long response from outliving the permissions of its caller. */
import type { AccessMonitor } from '../../calls/access/access-monitor.ts'
import type { Admission, Admitted } from '../../calls/access/admission.ts'
import { closable, closeIterator } from '../../helpers/close-source.ts'
import type { Clock } from '../../ports.ts'
import { OperationStream } from './operation-stream.ts'

/**
 * Wraps the stream of an HTTP route or a subcommand, so that it ends when its caller loses its permissions. They are
 * checked before each record, and by `monitor` at intervals. This implements `Authorization.whileAuthorized`.
 */
export function authorizedStream<T>(
  source: AsyncIterable<T>,
  admitted: Admitted,
  { admission, monitor }: { readonly admission: Admission; readonly monitor: AccessMonitor },
  clock: Clock,
): AsyncIterable<T> {
  const iterator = closable(source)[Symbol.asyncIterator]()
  // This iterator has no `return`. The second callback below closes the source instead, because that callback also runs
  // if the stream was never read.
  const records = { [Symbol.asyncIterator]: () => ({ next: () => iterator.next() }) }
  let latest = admitted
  const reauthorize = (): void => {
    latest = admission.recheck(latest)
  }
  const stream = new OperationStream(
    async () => ({ source: async () => records, reauthorize }),
    () => {
      monitoring.stop()
      closeIterator(iterator)
    },
    clock,
  )
  const monitoring = monitor.start(stream, admitted)
  return stream as AsyncIterable<T>
}
