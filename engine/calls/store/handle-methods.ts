/** The methods that return a handle instead of a promise: see `handles` in `BuiltinPlugin.methods`. */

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
