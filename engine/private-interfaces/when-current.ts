/**
 * Lets a built-in plugin make a consistent read without the cost of a promise, when this node is known to be up to
 * date.
 *
 * A plugin reads its own keys through its `space`. `space.get` is as fresh as the call's `consistency` demands, but is
 * always asynchronous. `space.local` is synchronous, but reads this node's copy, which may be out of date.
 * `whenCurrent` combines the two: it says whether the plugin has to wait before it reads `space.local`. It can be used
 * like this:
 *
 *   whenCurrent(call.space)?.then(read) ?? read()
 */

/**
 * The key of the hidden method of a space that does the work (see engine/plugin-host/state/space.ts). It comes from
 * `Symbol.for`, so that it is the same symbol if an application loads two copies of this package.
 */
export const WHEN_CURRENT = Symbol.for('concord.whenCurrent')

interface Space {
  get(key: string): Promise<unknown>
  [WHEN_CURRENT]?(): Promise<unknown> | undefined
}

/**
 * Returns undefined if `space.local` is known to be as fresh as a `space.get` would be. Otherwise returns a promise
 * that resolves once it is, or rejects with the errors of `space.get`. If the space lacks the hidden method, reading an
 * arbitrary key serves as the wait.
 *
 * The hidden method does not remove expired keys. That is not needed, because `space.local` hides the keys that have
 * expired by this node's clock.
 */
export const whenCurrent = (space: Space): Promise<unknown> | undefined =>
  space[WHEN_CURRENT] === undefined ? space.get('none') : space[WHEN_CURRENT]()
