/** Lets an operation of a built-in plugin read `space.local` with the consistency of its call, without a promise if possible. */

/** A method of the plugin's space. The symbol is registered, because two copies of the package may meet in one config. */
export const WHEN_CURRENT = Symbol.for('concord.whenCurrent')

interface Space {
  get(key: string): Promise<unknown>
  [WHEN_CURRENT]?(): Promise<unknown> | undefined
}

/**
 * Resolves when `space.local` is as fresh as `space.get`, and rejects like that. Returns undefined if it is fresh already.
 * It expires no key: `local` hides those that are due by this node's clock.
 */
export const whenCurrent = (space: Space): Promise<unknown> | undefined =>
  space[WHEN_CURRENT] === undefined ? space.get('none') : space[WHEN_CURRENT]()
