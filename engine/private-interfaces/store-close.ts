/**
 * Lets an adapter for another library make its last calls while its store closes. For example, the Socket.IO adapter
 * sends its waiting messages, and tells the other servers that it is leaving.
 *
 * A plugin's method would register such work with `MethodContext.onClose`. An adapter is not a plugin and has no such
 * context. So every subscription that `db.subscribe` returns carries that function in a hidden property, where the
 * adapter can pick it up.
 */

/**
 * The key of that property. It comes from `Symbol.for`, so that it is the same symbol if an application loads two
 * copies of this package.
 */
export const ON_STORE_CLOSE = Symbol.for('concord.onStoreClose')

export interface StoreCloseSource {
  /**
   * Registers `fn` to run during `close()`, while the store still accepts calls. Returns a function that undoes the
   * registration.
   *
   * Pass `finish` if work in progress must end before `fn` runs. The store calls `finish` first, and calls `fn` when the
   * promise of `finish` has settled, or after `shutdownMs` at the latest.
   */
  readonly [ON_STORE_CLOSE]?: (fn: () => unknown, finish?: () => unknown) => () => void
}
