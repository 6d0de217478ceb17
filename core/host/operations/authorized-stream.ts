/** Ties a stream that no operation produces, such as that of a route or a verb, to the permissions of its caller. */
import type { AccessMonitor } from '../../store/access-monitor.ts'
import type { Admission, Admitted } from '../../store/admission.ts'
import { OperationStream } from './operation-stream.ts'

/** See `Authorization.whileAuthorized`. */
export function authorizedStream<T>(
  source: AsyncIterable<T>,
  admitted: Admitted,
  { admission, monitor }: { readonly admission: Admission; readonly monitor: AccessMonitor },
): AsyncIterable<T> {
  const iterator = source[Symbol.asyncIterator]()
  // Without `return`: the end of the stream closes the source, also if it was never read.
  const records = { [Symbol.asyncIterator]: () => ({ next: () => iterator.next() }) }
  let latest = admitted
  const still = (): void => void (latest = admission.recheck(latest))
  const stream = new OperationStream(
    async () => ({ source: async () => records, still }),
    () => {
      monitoring.stop()
      iterator.return?.().catch(() => undefined)
    },
  )
  const monitoring = monitor.start(stream, admitted)
  return stream as AsyncIterable<T>
}
