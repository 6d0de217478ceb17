/**
 * Fills in core's defaults and makes paths absolute, by the schema. An absent section with required options
 * (`cluster`) stays absent; a union is treated as its object branch.
 *
 * Plugins' defaults are filled in by their validator, because a plugin's schema may be anything.
 */
import { isAbsolute, resolve } from 'node:path'
import { copyPlain, isPlainObject, setOwn, type Tree } from './load/layers.ts'
import { oddPath } from './validate/odd-paths.ts'
import { dereference, isOptional, objectBranch, type Schema } from './options.ts'

/** A copy in the order of the schema, with defaults filled in. `values` must have passed validation. */
export function withDefaults(root: Schema, schema: Schema, values: Tree): Tree {
  const filled: Tree = {}
  for (const [name, property] of Object.entries(schema.properties ?? {})) {
    const resolved = dereference(root, property)
    const object = objectBranch(root, resolved)
    const value = values[name] ?? copyPlain(resolved.default) ?? (isSectionByDefault(object) ? {} : undefined)
    if (value === undefined) continue
    filled[name] = object !== undefined && isPlainObject(value) ? withDefaults(root, object, value) : value
  }
  return filled
}

const isSectionByDefault = (object: Schema | undefined) => object !== undefined && !isOptional(object)

export interface PathRules {
  /** What a path at this option is relative to. */
  readonly baseOf: (keys: readonly string[]) => string
  /** Called for a path that probably does not name the intended place. */
  readonly report: (path: string, message: string) => void
}

/** Makes every `x-path` absolute, in place. */
export function resolvePaths(
  root: Schema,
  schema: Schema,
  values: Tree,
  rules: PathRules,
  at: readonly string[] = [],
): void {
  for (const [name, property] of Object.entries(schema.properties ?? {})) {
    const resolved = dereference(root, property)
    const value = values[name]
    const keys = [...at, name]
    if (resolved['x-path'] === true && typeof value === 'string') {
      const base = rules.baseOf(keys)
      const odd = oddPath(value, base)
      if (odd !== undefined) rules.report(keys.join('.'), `found ${JSON.stringify(value)}: ${odd}`)
      if (!isAbsolute(value)) setOwn(values, name, resolve(base, value))
    }
    const object = objectBranch(root, resolved)
    if (object !== undefined && isPlainObject(value)) resolvePaths(root, object, value, rules, keys)
  }
}
