/** Lets a built-in plugin gain a method whose name other plugins may have used: theirs then replaces it. */

/** The types of these methods. A plugin's own declaration of the name in `StoreOperations` replaces one. */
// oxlint-disable-next-line typescript/no-empty-object-type
export interface FallbackMethods {}

/** The types of replaceable built-in plugins. A declaration of the name in `PluginRegistry` replaces one. */
// oxlint-disable-next-line typescript/no-empty-object-type
export interface FallbackPlugins {}

/** Registered, because two copies of the package may meet in one config. */
const FALLBACK = Symbol.for('concord.fallbackMethod')

export const asFallback = <F extends object>(method: F): F => Object.assign(method, { [FALLBACK]: true })

export const isFallbackMethod = (method: object): boolean => FALLBACK in method
