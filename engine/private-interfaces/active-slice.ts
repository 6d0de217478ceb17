/**
 * Tells a built-in plugin whether its slice is active, according to the log entries that this node has applied.
 *
 * A slice is a plugin's part of the replicated state machine: code that applies the plugin's commands on every node. It
 * becomes active through an entry in the log, normally when the plugin is first used. It stops being active when an
 * operator retires the plugin (`db.cluster.retire`). The plugin cannot tell this from its keys, because keys can remain
 * after a retirement.
 *
 * The answer is a hidden property of the plugin's `space`, the object through which a plugin reads and writes its own
 * keys. engine/plugin-host/state/space.ts implements the property.
 */

/**
 * The key of that property. It comes from `Symbol.for`, so that it is the same symbol if an application loads two
 * copies of this package.
 */
export const IS_SLICE_ACTIVE = Symbol.for('concord.isSliceActive')

/**
 * Returns whether the slice is active and can take this node's commands. So the result is also false if the slice is
 * active only at a lower version than this node's, or if only its settings have activated it.
 *
 * @param space the `space` of the plugin's context.
 */
export const isSliceActive = (space: object): boolean =>
  (space as { readonly [IS_SLICE_ACTIVE]?: boolean })[IS_SLICE_ACTIVE] === true
