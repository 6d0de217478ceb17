/**
 * Keeps the keys that the console's web page shows up to date. Reloading after every change would overload a busy
 * server, so these Preact hooks keep the cost from growing with the rate of changes.
 *
 * - `useFeed` finds out which keys have changed. Normally it uses a watch, a long-lived HTTP response in which the
 *   server streams the changes.
 * - `usePaced` loads data, and pauses after each load. All requests to refresh that arrive during a load or its pause
 *   are served by one further load.
 * - `useLive` connects the two. It refreshes the data when the feed reports a key that affects the data.
 *
 * For example, a load that takes 100 ms is followed by a pause of 400 ms. The page then loads at most twice a second,
 * however often the keys change.
 */
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { hasCode } from '../shared/api.ts'
import { type Loaded, useLoad, useWatch } from '../shared/hooks.ts'
import { useStatus } from '../shared/status.ts'

/**
 * The pause after a successful load is `factor` times as long as the load took, within these bounds. Without `maxMs`,
 * one load that has waited 10 s for a stalled node would hide all changes for 40 s.
 */
const PAUSE = { minMs: 250, maxMs: 1000, factor: 4 } as const
/** Above this rate, the feed closes its watch and polls. That costs less, because a watch carries every new value. */
const MAX_CHANGES_PER_SECOND = 500

type Load<T> = (signal: AbortSignal) => Promise<T>
/** Tells whether the loaded data is outdated. */
type Test<T> = (data: T) => boolean

interface Paced<T> extends Loaded<T> {
  /**
   * Asks for a reload. If a load or its pause is in progress, the request waits until the pause ends. The data is then
   * reloaded if `isOutdated` returns true for it. Without `isOutdated`, the data counts as outdated.
   */
  readonly refresh: (isOutdated?: Test<T>) => void
}

/** Calls `load` at first and whenever one of `deps` changes. Returns the latest `data` or `error`, and `refresh`. */
export function usePaced<T>(load: Load<T>, deps: readonly unknown[]): Paced<T> {
  // `isPausing` is true while no new load may start: from the request for a load until the pause after it has ended.
  // `tests` holds the `isOutdated` functions of the `refresh` calls that arrive meanwhile.
  const pace = useMemo(() => ({ isPausing: true, tests: new Set<Test<T>>() }), deps)
  const latest = useRef<Loaded<T> | null>(null)
  const maybeReload = (): void => {
    const { data, error, reload } = latest.current!
    // Do not repeat a forbidden load, because the server writes each refusal to its audit log.
    if (pace.isPausing || hasCode(error, 'FORBIDDEN')) return
    pace.isPausing = [...pace.tests].some((isOutdated) => data === undefined || isOutdated(data))
    pace.tests.clear()
    if (pace.isPausing) reload()
  }
  latest.current = useLoad((signal) => {
    // This load will see the changes that were reported so far, so the waiting tests are dropped.
    const start = performance.now()
    pace.isPausing = true
    pace.tests.clear()
    const resume = (): void => {
      if (signal.aborted) return
      pace.isPausing = false
      maybeReload()
    }
    const pauseMs = (): number =>
      Math.min(PAUSE.maxMs, Math.max(PAUSE.minMs, PAUSE.factor * (performance.now() - start)))
    return load(signal).then(
      (data) => (setTimeout(resume, pauseMs()), data),
      (error: unknown) => {
        setTimeout(resume, PAUSE.minMs)
        throw error
      },
    )
  }, deps)
  const refresh = (isOutdated: Test<T> = always): void => {
    pace.tests.add(isOutdated)
    maybeReload()
  }
  return { ...latest.current, refresh }
}

const always = (): boolean => true

/** One message of a watch. */
interface Batch {
  readonly changes: readonly { readonly key: string }[]
}

/**
 * A set of listeners. Each is called with the keys that have changed, or with undefined if any key may have changed.
 */
export type Feed = Set<(keys?: readonly string[]) => void>

/**
 * Returns a feed of the changes to the keys with `prefix`, and to `key`, which the user has opened. One watch covers
 * both, because a browser has only six connections to a host.
 *
 * The feed falls back on polling if the watch is not allowed, fails, or brings too many changes. The page regularly
 * fetches the store's revision, a number that rises with each change. Whenever that number moves, the feed reports that
 * any key may have changed.
 *
 * @param mayWatch whether the user's access token may read `key` and all keys with the prefix. A token that may read
 *   only some of those keys can list the prefix, but cannot watch it.
 */
export function useFeed(prefix: string, key: string | undefined, mayWatch: boolean): Feed {
  const feed = useMemo<Feed>(() => new Set(), [])
  const report = (keys?: readonly string[]): void => feed.forEach((listener) => listener(keys))
  const rate = useMemo(() => ({ since: 0, changes: 0 }), [prefix])
  // When there are too many changes, `exceeded` is set to the current `rate` object, which stops the watch. A new
  // prefix gets a new `rate` object, so the watch is then tried again.
  const [exceeded, setExceeded] = useState<object>()
  const both = {
    selections: [
      { name: 'list', prefix },
      { name: 'open', key },
    ],
  }
  const selection = key === undefined || key.startsWith(prefix) ? { prefix } : both
  const isWatching = mayWatch && exceeded !== rate
  const failure = useWatch<Batch>(isWatching ? selection : undefined, ({ changes }, isFirst) => {
    if (performance.now() - rate.since > 1000) Object.assign(rate, { since: performance.now(), changes: 0 })
    rate.changes += changes.length
    // Changes may have been missed before a connection's first message, so then report that any key may have changed.
    if (rate.changes > MAX_CHANGES_PER_SECOND) setExceeded(rate)
    else report(isFirst ? undefined : changes.map((change) => change.key))
  })
  const revision = useStatus()?.revision
  const isPolling = failure !== undefined || !isWatching
  useEffect(() => (isPolling ? report() : undefined), [isPolling, revision])
  return feed
}

/**
 * Loads data, and reloads it when the feed reports a change that affects it.
 *
 * @param affects tells whether a change of this key makes the data outdated. Like `load`, it must depend only on
 *   `deps`, because the listener keeps the function until one of `deps` changes.
 */
export function useLive<T>(
  feed: Feed,
  load: Load<T>,
  affects: (key: string, data: T) => boolean,
  deps: readonly unknown[],
): Loaded<T> {
  const paced = usePaced(load, deps)
  useLayoutEffect(() => {
    const listener = (keys?: readonly string[]): void =>
      paced.refresh(keys && ((data) => keys.some((key) => affects(key, data))))
    feed.add(listener)
    return () => feed.delete(listener)
  }, deps)
  return paced
}
