/**
 * Merges a config from its sources, and remembers where each value came from, so that messages can name the source.
 *
 * Each source is called a layer, and a later layer overrides an earlier one. The layers are the config object, then its
 * `env` section for the current mode, and then one layer for each environment variable.
 *
 * Objects are merged key by key, while arrays and other values replace the earlier value. `undefined` is ignored. There
 * are two special rules:
 * - Setting a plugin to `true` keeps its options from earlier layers. So `http: { port: 80 }` followed by `http: true`
 *   still has port 80. Setting it to `false` drops the options.
 * - `storage.dir` and `storage.postgres` exclude each other. A layer that switches from one to the other replaces the
 *   whole object `storage`.
 *
 * Plain objects and arrays are copied, so the result shares none with the layers. Anything else, such as a buffer, a
 * function or an instance of a class, is kept as it is.
 */
import { ConcordError } from '../../../core/errors.ts'

/** The name of a layer. `config` is the config object itself, whether it is in a file or was given to `open`. */
export type Layer = 'default' | 'config' | `env.${string}` | `CONCORD_${string}`

export interface ConfigLayer {
  readonly layer: Layer
  readonly values: Tree
}

export interface Tree {
  [key: string]: unknown
}

export interface Merged {
  readonly values: Tree
  /** For the dotted path of each value, such as `log.level`, the layer that set it. */
  readonly sources: Map<string, Layer>
}

const maxDepth = 32

export function mergeLayers(layers: readonly ConfigLayer[]): Merged {
  const merged: Merged = { values: {}, sources: new Map() }
  for (const { layer, values } of layers) mergeObject(merged.values, values, [], layer, merged.sources)
  return merged
}

/** Merges `source` into `target`, which is at `path` in the result. Updates `sources` for each value that it sets. */
function mergeObject(
  target: Tree,
  source: Tree,
  path: readonly string[],
  layer: Layer,
  sources: Map<string, Layer>,
): void {
  if (path.length > maxDepth) throw tooDeep(path)
  for (const key of Object.keys(source)) {
    const value = source[key]
    if (value === undefined) continue
    const at = [...path, key]
    const before = Object.hasOwn(target, key) ? target[key] : undefined
    if (isPlainObject(value) && isPlainObject(before) && !isOtherStorage(at, before, value)) {
      mergeObject(before, value, at, layer, sources)
    } else if (value === true && isPlainObject(before) && isPluginSwitch(at)) {
      sources.set(at.join('.'), layer)
    } else {
      forget(sources, at.join('.'))
      setOwn(target, key, copyOf(value, at, layer, sources))
    }
  }
}

/**
 * Copies a value that is new at the path `at`, or replaces what was there. Records `layer` as the source of everything
 * in it.
 */
function copyOf(value: unknown, at: readonly string[], layer: Layer, sources: Map<string, Layer>): unknown {
  if (isPlainObject(value) && Object.keys(value).length > 0) {
    const copy: Tree = {}
    mergeObject(copy, value, at, layer, sources)
    return copy
  }
  sources.set(at.join('.'), layer)
  return copyPlain(value, at.length)
}

/** Copies plain objects and arrays all the way down. */
export function copyPlain(value: unknown, depth = 0): unknown {
  if (depth > maxDepth) throw tooDeep([])
  if (Array.isArray(value)) return value.map((item) => copyPlain(item, depth + 1))
  if (!isPlainObject(value)) return value
  const copy: Tree = {}
  for (const key of Object.keys(value)) setOwn(copy, key, copyPlain(value[key], depth + 1))
  return copy
}

const isPluginSwitch = (path: readonly string[]) => path.length === 2 && path[0] === 'plugins'

/** Whether `value` is a `storage` that switches from a directory to PostgreSQL, or back. */
const isOtherStorage = (path: readonly string[], before: Tree, value: Tree): boolean =>
  path.join('.') === 'storage' && isOn(value[isOn(before['postgres']) ? 'dir' : 'postgres'])

/** Whether an option or a section has a value, and is not turned off with `false`. */
export const isOn = (value: unknown): boolean => value !== undefined && value !== false

/** Removes the recorded sources of a path and of everything below it. */
function forget(sources: Map<string, Layer>, path: string): void {
  for (const sourcePath of sources.keys()) {
    if (sourcePath === path || sourcePath.startsWith(`${path}.`)) sources.delete(sourcePath)
  }
}

/** The layer that a value came from; for an object, the last layer that set something in it. */
export function sourceOf(sources: ReadonlyMap<string, Layer>, path: string): Layer | undefined {
  const exact = sources.get(path)
  if (exact !== undefined) return exact
  let lastLayer: Layer | undefined
  for (const [sourcePath, layer] of sources) if (sourcePath.startsWith(`${path}.`)) lastLayer = layer
  return lastLayer
}

/** Assigns a property; a key named `__proto__` does not change the prototype. */
export function setOwn(target: Tree, key: string, value: unknown): void {
  Object.defineProperty(target, key, { value, writable: true, enumerable: true, configurable: true })
}

export function isPlainObject(value: unknown): value is Tree {
  if (typeof value !== 'object' || value === null) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  // Do not compare with our own `Object.prototype`. An object from another realm, such as a test runner's `vm` context,
  // has a different one. So accept any prototype that has no prototype itself.
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

/** The value at a path; undefined when there is none. */
export function valueAt(tree: unknown, keys: readonly string[]): unknown {
  let at = tree
  for (const key of keys) {
    if (!isPlainObject(at) || !Object.hasOwn(at, key)) return undefined
    at = at[key]
  }
  return at
}

/** All strings in a value, at any depth of its lists and plain objects. */
export function stringsIn(value: unknown): string[] {
  if (typeof value === 'string') return [value]
  return Array.isArray(value) || isPlainObject(value) ? Object.values(value).flatMap(stringsIn) : []
}

/** Builds an object that holds one value at a path. For example, `treeOf(['a', 'b'], 1)` is `{ a: { b: 1 } }`. */
export function treeOf(keys: readonly string[], value: unknown): Tree {
  return keys.reduceRight<unknown>((inner, key) => ({ [key]: inner }), value) as Tree
}

const tooDeep = (path: readonly string[]) =>
  new ConcordError(
    'CONFIG_INVALID',
    `${path.slice(0, 4).join('.') || 'the config'}: nested deeper than ${maxDepth} objects. Does it refer to itself?`,
  )
