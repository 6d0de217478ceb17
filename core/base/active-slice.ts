/** Tells a built-in plugin whether its slice is active in this node's applied state. Its keys do not: they outlive a retirement. */

/** Registered, because two copies of the package may meet in one config. */
export const IS_SLICE_ACTIVE = Symbol.for('concord.isSliceActive')

/** Like `IS_SLICE_ACTIVE`, for whether all keys were ever restored. That empties a transient space, which then looks like a new one. */
export const WAS_RESTORED = Symbol.for('concord.wasRestored')

/** @param space the `space` of the plugin's context. */
export const isSliceActive = (space: object): boolean =>
  (space as { readonly [IS_SLICE_ACTIVE]?: boolean })[IS_SLICE_ACTIVE] === true
