/**
 * The Preact hooks through which the views of the console's web page talk to the node, the Concord server that served
 * the page. They handle retries, errors and cancellation, so that each view does not have to.
 *
 * - `useLoad` loads data, once or at intervals.
 * - `useWatch` follows a watch, a long-lived HTTP response in which the node streams changes of keys.
 *
 * An error is transient if the same request may succeed later, for example when the node does not respond. While the
 * browser's tab is hidden, polling stops and watches are closed.
 */
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { ApiError, hasCode, lines } from './api.ts'
import { PageState } from './state.ts'

export const RETRY_MS = 1000

/** Whether the tab is visible. `isVisible.use()` returns the value, and renders the component again when it changes. */
const isVisible = new PageState(!document.hidden)
document.addEventListener('visibilitychange', () => isVisible.set(!document.hidden))

export const isTransient = (error: unknown): boolean => error instanceof ApiError && error.isTransient

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** Starts `work`, and aborts its signal when the component is removed. A change of `deps` aborts and restarts it. */
function useTask(work: (signal: AbortSignal) => Promise<void>, deps: readonly unknown[]): void {
  useEffect(() => {
    const abort = new AbortController()
    void work(abort.signal)
    return () => abort.abort()
  }, deps)
}

export interface Loaded<T> {
  /** Undefined until the first result. Kept during a reload and after a transient error. */
  readonly data: T | undefined
  readonly error: Error | undefined
  readonly reload: () => void
}

/**
 * Calls `load`, and returns its latest result or error. When one of `deps` changes, it drops the data and loads again.
 * After a transient error it retries in a second.
 *
 * @param everyMs makes the hook poll: it loads again this long after each result.
 */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  deps: readonly unknown[],
  everyMs?: number,
): Loaded<T> {
  // `subject` is a new object for each change of `deps`. Each result is stored with its subject, so that a result for
  // the previous `deps` is not returned while the new one is loading.
  const subject = useMemo(() => ({}), deps)
  const [result, setResult] = useState<{ subject?: object; data?: T | undefined; error?: Error }>({})
  // `reload` raises this number, which restarts the task below.
  const [round, setRound] = useState(0)
  // The restart happens only after the next render. Until then, a load that began earlier must not deliver its result.
  const wantedRound = useRef(0)
  const isPaused = !isVisible.use() && everyMs !== undefined
  useTask(
    async (signal) => {
      while (!signal.aborted) {
        let waitMs = everyMs
        try {
          const data = await load(signal)
          if (!signal.aborted && round === wantedRound.current) setResult({ subject, data })
        } catch (error) {
          if (signal.aborted) return
          setResult((last) => {
            const data = isTransient(error) && last.subject === subject ? last.data : undefined
            return { subject, data, error: error as Error }
          })
          // Do not repeat a forbidden request, because the node writes each refusal to its audit log.
          if (hasCode(error, 'FORBIDDEN')) return
          // While the node is down, a proxy can answer with any error.
          if (isTransient(error) || hasCode(error, 'PROXY')) waitMs = RETRY_MS
        }
        if (waitMs === undefined || isPaused) return
        await sleep(waitMs)
      }
    },
    [subject, round, isPaused, everyMs],
  )
  const { data, error } = result.subject === subject ? result : {}
  return { data, error, reload: () => setRound(++wantedRound.current) }
}

/**
 * Opens a watch with `POST /watch`, and passes each of its messages to `onBatch`. If the connection ends, the hook
 * reconnects after a second.
 *
 * A new connection does not deliver the changes that were missed before it. Its first message has `isFirst` set to
 * true, and the caller should then reload its data.
 *
 * @param options the body of the request. With undefined, nothing is watched.
 * @returns the error that keeps changes from arriving, or undefined if there is none.
 */
export function useWatch<Batch>(
  options: object | undefined,
  onBatch: (batch: Batch, isFirst: boolean) => void,
): Error | undefined {
  const [error, setError] = useState<Error>()
  const listener = useRef(onBatch)
  listener.current = onBatch
  // Whether this hook has received a message on any of its connections.
  const hasServed = useRef(false)
  // Close the watch while the tab is hidden. A browser opens only six connections to a host, counted over all tabs.
  const json = isVisible.use() ? JSON.stringify(options) : undefined
  useTask(
    async (signal) => {
      setError(undefined)
      while (json !== undefined && !signal.aborted) {
        let isFirst = true
        try {
          for await (const batch of lines<Batch>('POST', 'watch', { json, signal })) {
            if (signal.aborted) return
            hasServed.current = true
            if (isFirst) setError(undefined)
            listener.current(batch, isFirst)
            isFirst = false
          }
        } catch (failure) {
          if (signal.aborted) return
          setError(failure as Error)
          if (isFirst && isFinal(failure, hasServed.current)) return
        }
        await sleep(RETRY_MS)
      }
    },
    [json],
  )
  return error
}

/**
 * Whether to give up on a watch that has failed before its first message.
 *
 * - A transient error: retry.
 * - Any other error from the node: give up. The node's errors have a code like `NO_LEADER`, other than `PROXY`.
 * - Any other error from a proxy: retry if an earlier connection has worked (`hasServed`). The node may then just be
 *   down for a while, during which a proxy can answer with any error.
 */
function isFinal(failure: unknown, hasServed: boolean): boolean {
  if (isTransient(failure)) return false
  const isFromNode = failure instanceof ApiError && failure.code !== 'PROXY' && /^[A-Z_]+$/.test(failure.code)
  return isFromNode || !hasServed
}
