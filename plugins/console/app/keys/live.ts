/** Keeps loaded data current, at a cost to the node that does not grow with the rate of changes. */
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { hasCode } from '../shared/api.ts'
import { type Loaded, useLoad, useWatch } from '../shared/hooks.ts'
import { useStatus } from '../shared/status.ts'

/** The pause after a load: at least `minMs`, and `factor` times the duration of the load. */
const PAUSE = { minMs: 250, factor: 4 } as const
/** Above this rate, polling costs less than a watch, which carries every value. */
const MAX_CHANGES_PER_SECOND = 500

type Load<T> = (signal: AbortSignal) => Promise<T>
type Test<T> = (data: T) => boolean

interface Paced<T> extends Loaded<T> {
  /** Reloads after the load in progress and its pause, if the data is then outdated. Default: it is. */
  readonly refresh: (isOutdated?: Test<T>) => void
}

export function usePaced<T>(load: Load<T>, deps: readonly unknown[]): Paced<T> {
  const pace = useMemo(() => ({ isPausing: true, tests: new Set<Test<T>>() }), deps)
  const latest = useRef<Loaded<T> | null>(null)
  const maybeReload = (): void => {
    const { data, error, reload } = latest.current!
    if (pace.isPausing || hasCode(error, 'FORBIDDEN')) return
    pace.isPausing = [...pace.tests].some((isOutdated) => data === undefined || isOutdated(data))
    pace.tests.clear()
    if (pace.isPausing) reload()
  }
  latest.current = useLoad((signal) => {
    const start = performance.now()
    pace.isPausing = true
    pace.tests.clear()
    const resume = (): void => {
      if (signal.aborted) return
      pace.isPausing = false
      maybeReload()
    }
    const pauseMs = (): number => Math.max(PAUSE.minMs, PAUSE.factor * (performance.now() - start))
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

interface Batch {
  readonly changes: readonly { readonly key: string }[]
}

/** Listeners to the changed keys; undefined means that any key may have changed. */
export type Feed = Set<(keys?: readonly string[]) => void>

/**
 * Follows the keys with a prefix and the open key in one watch, because a browser has only six connections to a host.
 * Without a watch, it reports each move of the store's revision: a token may list a prefix of which it can read only a
 * part, but not watch it.
 *
 * @param mayWatch whether the token may read the key, and all keys with the prefix.
 */
export function useFeed(prefix: string, key: string | undefined, mayWatch: boolean): Feed {
  const feed = useMemo<Feed>(() => new Set(), [])
  const report = (keys?: readonly string[]): void => feed.forEach((listener) => listener(keys))
  const rate = useMemo(() => ({ since: 0, changes: 0 }), [prefix])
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
    if (rate.changes > MAX_CHANGES_PER_SECOND) setExceeded(rate)
    else report(isFirst ? undefined : changes.map((change) => change.key))
  })
  const revision = useStatus()?.revision
  const isPolling = failure !== undefined || !isWatching
  useEffect(() => (isPolling ? report() : undefined), [isPolling, revision])
  return feed
}

/** @param affects whether a change of this key outdates the data. Like `load`, it depends only on `deps`. */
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
