/** Lets an adapter, which has no `MethodContext`, make its last calls while its store closes. */

/** A property of every subscription. Registered: two copies of the package may share a store. */
export const ON_STORE_CLOSE = Symbol.for('concord.onStoreClose')

export interface StoreCloseSource {
  /** `MethodContext.onClose` of the subscription's store. */
  readonly [ON_STORE_CLOSE]?: (fn: () => unknown, finish?: () => unknown) => () => void
}
