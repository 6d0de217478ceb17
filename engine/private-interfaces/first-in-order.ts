/**
 * Tells an operation (a method that a plugin adds to `db`) whether it may write now, or whether its writes would first
 * have to wait for earlier calls. They may have to wait because Concord keeps a caller's writes in the order of the
 * calls.
 *
 * An operation that would wait must not hold anything that the earlier calls need, such as a mutex or the front of a
 * queue. Otherwise it would wait for them while they wait for it. For this reason, `deleteWhere` of the plugin `query`
 * skips its own queue when it is not first in order.
 */

/**
 * The key of the hidden property that holds the answer, which engine/calls/kv.ts implements. It comes from `Symbol.for`,
 * so that it is the same symbol if an application loads two copies of this package.
 */
export const IS_FIRST_IN_ORDER = Symbol.for('concord.isFirstInOrder')

/**
 * Returns false if a write through `store` would have to wait for earlier calls.
 *
 * @param store the `store` of the operation's call.
 */
export const isFirstInOrder = (store: object): boolean =>
  (store as { readonly [IS_FIRST_IN_ORDER]?: boolean })[IS_FIRST_IN_ORDER] !== false
