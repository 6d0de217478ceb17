/**
 * Calls and lists the hook functions that change values. Clients load the store's calls too, but run no hooks. So this
 * file is apart from hooks.ts, which loads the library tapable.
 */
import type { WriteRequest } from '../api/hook-events.ts'
import type { Hooks } from './hooks.ts'

/**
 * Passes a call's writes through the `write` functions, and returns the request as they have changed it. The result is
 * a promise only if one of the functions was asynchronous.
 *
 * Writes of plugins' records (see `Hooks.records`) are taken out first, and are put back in their places afterwards.
 */
export function callWrite(hooks: Hooks, request: WriteRequest): WriteRequest | Promise<WriteRequest> {
  const { writes } = request
  if (!writes.some(hooks.records.hidesWrite)) return callWriteTaps(hooks, request)
  const isHidden = writes.map(hooks.records.hidesWrite)
  const shown = writes.filter((_, at) => !isHidden[at])
  if (shown.length === 0) return request
  const merge = (rewritten: WriteRequest): WriteRequest => {
    let next = 0
    return {
      ...request,
      writes: writes.map((write, at) => (isHidden[at] ? write : rewritten.writes[next++]!)),
    }
  }
  const rewritten = callWriteTaps(hooks, { ...request, writes: shown })
  return rewritten instanceof Promise ? rewritten.then(merge) : merge(rewritten)
}

/**
 * Runs the hook `write`. Uses tapable's callback form, so that no promise is needed if all functions finish
 * synchronously.
 */
function callWriteTaps(hooks: Hooks, request: WriteRequest): WriteRequest | Promise<WriteRequest> {
  let settled: { readonly error: Error | null; readonly result: WriteRequest | undefined } | undefined
  let wake: (() => void) | undefined
  hooks.write.callAsync(request, (error, result) => {
    settled = { error, result }
    wake?.()
  })
  const take = (): WriteRequest => {
    if (settled?.error) throw settled.error
    return settled?.result ?? request
  }
  if (settled !== undefined) return take()
  return new Promise<void>((resolve) => {
    wake = resolve
  }).then(take)
}

/** The names of the plugins that tap `write` or `read`, sorted. */
export const valuePlugins = ({ write, read }: Hooks): string[] =>
  [...new Set([...write.taps.map(({ name }) => name), ...read.plugins])].sort()
