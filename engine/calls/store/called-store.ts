/** Presents a store to the plugin host, which runs the operations of plugins on it. See `CalledStore`. */
import type { Store } from '../../api/store.ts'
import { type Call, OPTIONS } from '../options/call-options.ts'
import type { CalledStore } from './plugin-calls.ts'
import { KeyScan } from '../scan/key-scan.ts'
import type { StoreContext } from './store-context.ts'
import { linearizable } from '../txn/txn.ts'

/** @param newStore wraps a context in a `db` object. */
export function calledStoreOf(store: StoreContext, newStore: (context: StoreContext) => Store): CalledStore {
  const { parts, backend, scope } = store
  return {
    caller: store.caller,
    rules: parts.rules,
    hold: parts.hold,
    order: store.order,
    unfinished: store.unfinished,

    backend,
    admission: backend.admission,
    revision: () => backend.log.machine.revision,

    within: scope?.within,
    changed: scope?.onChange,

    check: (options, allowed, start) => store.check(options, allowed, start),
    actorOf: (operation, options) => store.actorOf(operation, options),
    scopedStore: (within, defaults, onChange, steps, passes, origin) => {
      const maker = origin === undefined ? store : store.withOrigin(origin)
      return newStore(maker.forOperation({ onChange, within, steps }, defaults, passes))
    },
    scan: (scanParts, defaults, range, pick) => {
      const check = (): Call => {
        const { consistency } = range
        // If the range names no consistency, the one in `defaults` applies, or else that of this store.
        const scanner = store.withDefaults(
          consistency === undefined ? defaults : { ...defaults, consistency },
        )
        const call = scanner.check(undefined, OPTIONS.read, undefined, 'step')
        return range.linearizable === true ? linearizable(call) : call
      }
      return new KeyScan({ ...backend, ...scanParts }, check, range, pick)
    },
  }
}
