/**
 * Makes `db.close()` wait for a handler of the application, so that the handler's work is not cut in half. A handler may
 * itself await `db.close()`, and each would then wait for the other. So `close` stops waiting for a handler that calls it.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { isThenable } from '../../core/base/guards.ts'

/** The fields of `MethodContext` that `callAwaitedHandler` needs. */
export interface ClosingStore {
  /** Identifies the store. */
  readonly signal: AbortSignal
  readonly onClose: (fn: () => unknown, finish?: () => unknown) => () => void
}

/** One call of a handler. */
interface HandlerCall {
  readonly storeSignal: AbortSignal
  /** Ends the wait of `close`. Undefined until the handler has returned a promise. */
  endWait: (() => void) | undefined
}

/** Has a value in a handler, and in all asynchronous work that the handler starts. */
const currentCall = new AsyncLocalStorage<HandlerCall>()

/** Calls `handler`. If it returns a promise, so does this function, and a closing store waits for that promise. */
export function callAwaitedHandler(
  store: ClosingStore,
  handler: () => unknown,
): Promise<unknown> | undefined {
  const call: HandlerCall = { storeSignal: store.signal, endWait: undefined }
  const result = currentCall.run(call, handler)
  if (!isThenable(result)) return undefined
  const waitEnded = Promise.withResolvers<void>()
  call.endWait = waitEnded.resolve
  const removeOnClose = store.onClose(
    () => undefined,
    () => waitEnded.promise,
  )
  return Promise.resolve(result).finally(() => {
    removeOnClose()
    waitEnded.resolve()
  })
}

/** If the code that is running now belongs to a handler of this store, `close` no longer waits for that handler. */
export function stopAwaitingCaller(storeSignal: AbortSignal): void {
  const call = currentCall.getStore()
  if (call?.storeSignal === storeSignal) call.endWait?.()
}
