/**
 * Lets a config turn a section off with `false`, as in `cluster: isProduction ? { … } : false`.
 *
 * A section is "optional" if it is off while the config leaves it out. So `false` can mean the same as leaving it out.
 * It is merged like any other value, and thus replaces the section of an earlier layer. Then it is removed, so neither
 * a validator nor a plugin sees it.
 *
 * A section such as `log` or `limits` is not optional, because its defaults apply without it. `false` stays there, and
 * is refused.
 */
import { type Merged, type Tree, valueAt } from './load/layers.ts'
import type { Place } from './marks.ts'
import { dereference, isOptional, objectBranch, type Schema } from './options.ts'

/** Sections that have defaults, but do nothing with them alone. */
const IDLE_BY_DEFAULT: ReadonlySet<string> = new Set(['plugins.event-stream.keep'])

/** Ends the search in a schema that refers to itself. */
const MAX_DEPTH = 16

/**
 * Lists the optional sections of a schema, except those inside a list or a map. `prefix` is the place in the config
 * that the schema describes, such as `['plugins', 'http']`.
 */
export function optionalSectionsOf(root: Schema, prefix: Place = []): Place[] {
  const visit = (schema: Schema, keys: Place): Place[] => {
    if (keys.length > MAX_DEPTH) return []
    const { properties = {}, required = [] } = objectBranch(root, schema) ?? {}
    return Object.entries(properties).flatMap(([name, reference]) => {
      const property = dereference(root, reference)
      const place: Place = [...keys, name]
      const isOff = isOffWhenAbsent(root, property) || IDLE_BY_DEFAULT.has(place.join('.'))
      const inside = visit(property, place)
      return isOff && !required.includes(name) ? [place].concat(inside) : inside
    })
  }
  return visit(dereference(root, root), prefix)
}

function isOffWhenAbsent(root: Schema, schema: Schema): boolean {
  const branches = [schema, ...(schema.anyOf ?? schema.oneOf ?? [])].map((branch) =>
    dereference(root, branch),
  )
  const types = branches.flatMap(({ type }) => type ?? [])
  // A schema may give `false` a meaning of its own, as `storage.postgres.tls` does.
  const takesFalse =
    types.includes('boolean') ||
    branches.some((branch) => branch.const === false || branch.enum?.includes(false))
  if (!types.includes('object') || takesFalse || schema.default !== undefined) return false
  const object = objectBranch(root, schema) ?? {}
  const hasDefaults = Object.values(object.properties ?? {}).some(
    (option) => dereference(root, option).default,
  )
  return isOptional(object) || !hasDefaults
}

/** Removes those of the optional `sections` that are `false` from a merged config. Returns their paths. */
export function removeSectionsOff({ values, sources }: Merged, sections: readonly Place[]): string[] {
  const sectionsOff = sections.filter((keys) => valueAt(values, keys) === false)
  for (const keys of sectionsOff) {
    delete (valueAt(values, keys.slice(0, -1)) as Tree)[keys.at(-1)!]
    sources.delete(keys.join('.'))
  }
  return sectionsOff.map((keys) => keys.join('.'))
}
