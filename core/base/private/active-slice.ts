/** Tells a built-in plugin whether its slice is active in this node's applied state. Its keys do not: they outlive a retirement. */

/** Registered, because two copies of the package may meet in one config. */
export const IS_SLICE_ACTIVE = Symbol.for('concord.isSliceActive')

/** @param space the `space` of the plugin's context. */
export const isSliceActive = (space: object): boolean =>
  (space as { readonly [IS_SLICE_ACTIVE]?: boolean })[IS_SLICE_ACTIVE] === true
