/** Tells a built-in plugin whether all keys were ever restored. That empties a transient space, which then looks like a new one. */

/** A property of the plugin's `space`. Registered, because two copies of the package may meet in one config. */
export const WAS_RESTORED = Symbol.for('concord.wasRestored')
