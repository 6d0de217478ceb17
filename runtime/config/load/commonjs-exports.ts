/**
 * Distinguishes a CommonJS module that exports nothing from one with `module.exports = {}`. Both export an empty object,
 * but in the first case it is the one that Node.js created before the module ran.
 */
const initialExports = new WeakSet<object>()

/** Whether the module with these `exports` ran while it was watched, and exported nothing. */
export const isUntouched = (exports: object): boolean =>
  initialExports.has(exports) && Object.keys(exports).length === 0

/**
 * Remembers the initial `exports` of the next run of the module, and removes the last run from `require.cache`. Node.js
 * adds a module to the cache before it runs it.
 *
 * @returns a function that ends the watch; an ES module never enters the cache.
 */
export function watchExports(cache: NodeJS.Dict<NodeJS.Module>, file: string): () => void {
  delete cache[file]
  const set = (module: NodeJS.Module) => {
    initialExports.add(module.exports as object)
    delete cache[file]
    cache[file] = module
  }
  Object.defineProperty(cache, file, { configurable: true, enumerable: false, set })
  return () => {
    if (Object.getOwnPropertyDescriptor(cache, file)?.set === set) delete cache[file]
  }
}
