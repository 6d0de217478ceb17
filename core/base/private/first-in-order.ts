/** Tells a built-in operation whether its writes would wait for earlier calls. If so, it must hold nothing that those need. */

/** A property of the operation's store. The symbol is registered, because two copies of the package may meet in one config. */
export const IS_FIRST_IN_ORDER = Symbol.for('concord.isFirstInOrder')

/** @param store the `store` of the operation's call. */
export const isFirstInOrder = (store: object): boolean =>
  (store as { readonly [IS_FIRST_IN_ORDER]?: boolean })[IS_FIRST_IN_ORDER] !== false
