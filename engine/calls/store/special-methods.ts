/** Tells every kind of store which methods of the built-in plugins it has to treat specially. */

/** A method that returns a handle instead of a promise: see `handles` in `BuiltinPlugin.methods`. */
export interface HandleMethod {
  readonly plugin: string
  /** The names of the handle's functions. */
  readonly calls: readonly string[]
}

/** Method -> the names of its handle's functions. */
type Handles = { readonly [method: string]: readonly string[] }

const handleMethods = new Map<string, HandleMethod>()

/** Registers the `handles` of the built-in plugins. Other plugins have none. */
export function addHandleMethods(builtins: {
  readonly [plugin: string]: { readonly methods?: { readonly handles?: Handles | undefined } | undefined }
}): void {
  for (const [plugin, { methods }] of Object.entries(builtins))
    for (const [name, calls] of Object.entries(methods?.handles ?? {}))
      handleMethods.set(name, { plugin, calls })
}

export const handleMethodOf = (name: string): HandleMethod | undefined => handleMethods.get(name)

/** A method that gets the calls of an operation with `wait: true`: see `BuiltinPlugin.waits`. */
interface WaitingMethod {
  readonly plugin: string
  readonly method: string
}

/** By the name of the operation. */
const waitingMethods = new Map<string, WaitingMethod>()

/** Registers the `waits` of the built-in plugins. Other plugins have none. */
export function addWaitingMethods(builtins: {
  readonly [plugin: string]: { readonly waits?: { readonly [operation: string]: string } | undefined }
}): void {
  for (const [plugin, { waits = {} }] of Object.entries(builtins))
    for (const [operation, method] of Object.entries(waits)) waitingMethods.set(operation, { plugin, method })
}

export const waitingMethodOf = (operation: string): WaitingMethod | undefined => waitingMethods.get(operation)
