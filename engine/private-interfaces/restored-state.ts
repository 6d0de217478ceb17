/**
 * Tells a built-in plugin whether the store's keys have ever been replaced as a whole by the restore of a backup.
 *
 * Each plugin keeps its own keys in its space. If the plugin is declared with `isTransient`, as the cache is, such a
 * restore empties that space. The space then looks as if it had never been used. The cache has to tell the two cases
 * apart, because after a restore it has lost its record of which tags were invalidated.
 */

/**
 * The key of a boolean property of the plugin's `space`, which engine/plugin-host/state/space.ts implements. It comes from
 * `Symbol.for`, so that it is the same symbol if an application loads two copies of this package.
 */
export const WAS_RESTORED = Symbol.for('concord.wasRestored')

export const wasRestored = (space: object): boolean => Reflect.get(space, WAS_RESTORED) === true
