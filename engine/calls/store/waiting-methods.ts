/** The methods that get the calls of an operation with `wait: true`: see `BuiltinPlugin.waits`. */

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
