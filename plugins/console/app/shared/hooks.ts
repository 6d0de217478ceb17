/** Hooks that load data, follow changes and run the user's actions. A hidden tab neither polls nor watches. */
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { ApiError, hasCode, lines } from './api.ts'
import { notify } from './dialogs.tsx'
import { PageState } from './state.ts'

const RETRY_MS = 1000

const isVisible = new PageState(!document.hidden)
document.addEventListener('visibilitychange', () => isVisible.set(!document.hidden))

const isTransient = (error: unknown): boolean => error instanceof ApiError && error.isTransient

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms))

/** Runs `work` until the component is removed, or one of `deps` changes. */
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
 * Loads data, and starts again without data when one of `deps` changes. Retries after transient errors.
 *
 * @param everyMs reloads this long after each result.
 */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  deps: readonly unknown[],
  everyMs?: number,
): Loaded<T> {
  const subject = useMemo(() => ({}), deps)
  const [result, setResult] = useState<{ subject?: object; data?: T | undefined; error?: Error }>({})
  const [round, setRound] = useState(0)
  const isPaused = !isVisible.use() && everyMs !== undefined
  useTask(
    async (signal) => {
      while (!signal.aborted) {
        let waitMs = everyMs
        try {
          const data = await load(signal)
          if (!signal.aborted) setResult({ subject, data })
        } catch (error) {
          if (signal.aborted) return
          setResult((last) => {
            const data = isTransient(error) && last.subject === subject ? last.data : undefined
            return { subject, data, error: error as Error }
          })
          // Each refusal is an entry in the audit log, so it is not repeated.
          if (hasCode(error, 'FORBIDDEN')) return
          if (isTransient(error)) waitMs = RETRY_MS
        }
        if (waitMs === undefined || isPaused) return
        await sleep(waitMs)
      }
    },
    [subject, round, isPaused, everyMs],
  )
  const { data, error } = result.subject === subject ? result : {}
  return { data, error, reload: () => setRound((last) => last + 1) }
}

/**
 * Follows `POST /watch`, and reconnects. A new connection starts at the present: reload when `isFirst` is true.
 *
 * @param options the body of the request; undefined watches nothing.
 * @returns the reason why no changes arrive; undefined while they do.
 */
export function useWatch<Batch>(
  options: object | undefined,
  onBatch: (batch: Batch, isFirst: boolean) => void,
): Error | undefined {
  const [error, setError] = useState<Error>()
  const listener = useRef(onBatch)
  listener.current = onBatch
  const hasServed = useRef(false)
  // A browser opens only six connections to a host, over all tabs.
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

/** Whether a refused watch stays closed. A proxy may answer anything while a node that has served the watch is away. */
function isFinal(failure: unknown, hasServed: boolean): boolean {
  if (isTransient(failure)) return false
  const isFromNode = failure instanceof ApiError && failure.code !== 'PROXY' && /^[A-Z_]+$/.test(failure.code)
  return isFromNode || !hasServed
}

export interface Action {
  /** Does nothing while the previous work is in progress. */
  readonly run: (work: () => Promise<unknown>) => void
  readonly isBusy: boolean
  /** The error of the last work. */
  readonly error: Error | undefined
}

export function useAction(): Action {
  const [state, setState] = useState<{ isBusy: boolean; error?: Error }>({ isBusy: false })
  const isRunning = useRef(false)
  const run = (work: () => Promise<unknown>): void => {
    if (isRunning.current) return
    isRunning.current = true
    setState({ isBusy: true })
    work()
      .finally(() => (isRunning.current = false))
      .then(
        () => setState({ isBusy: false }),
        (error: Error) => {
          // The message of an earlier success would seem to be about this work.
          notify('')
          setState({ isBusy: false, error })
        },
      )
  }
  return { run, isBusy: state.isBusy, error: state.error }
}
