/**
 * Refuses a secret, a protection or a place that is named but has no value. That is what an unset variable gives, as in
 * `key: process.env.KEY` or `CONCORD_BACKUP_KEY=`. Taking it for an option that was left out would turn the protection
 * off, or select another store.
 *
 * Such options are "strict". A schema declares them with `x-strict`, `x-secret` or `x-path`: see marks.ts.
 */
import { CHOOSE_THE_STORE, type Environment } from '../load/environment.ts'
import { type ConfigLayer, isOn, mergeLayers, sourceOf, type Tree, treeOf, valueAt } from '../load/layers.ts'
import { ORIGINAL_NAMES } from '../load/original-variables.ts'
import { alternativesTo } from '../load/vital-variables.ts'
import { isWithin, type Place } from '../marks.ts'
import type { Option } from '../options.ts'
import { type Refusal, refuseVariable } from './findings.ts'
import { asUnset, placeOf } from './problems.ts'

/** A name such as `x-api-key` or `k1`, which is too short or too plain for a generated secret. */
const PLAIN_NAME = /^(?:[\w.-]{1,8}|[A-Z]?[a-z]+(?:[-_][A-Z]?[a-z]+)*)$/

const LEAVE_OUT = ' To go without this option, leave it out'
const WRITE_FALSE = ' To turn it off, write false'

/** Removes the advice to go without an option from a message, for a machine that is not meant to have the variables. */
export const withoutAdviceToDrop = (message: string): string =>
  message.replaceAll(LEAVE_OUT, '').replaceAll(WRITE_FALSE, '')

/** Returns the strict places in a config or in one of its layers, including those that are undefined. */
type StrictPlaces = (values: Tree) => Place[]

/**
 * Refuses each strict option that is undefined or empty, unless a later layer supplies it. An earlier layer does not
 * count: `env.production` must not fall back on the key that is meant for development.
 *
 * @param switches the plugins and sections that `false` turns off.
 */
export function missingValues(
  layers: readonly ConfigLayer[],
  strictIn: StrictPlaces,
  secrets: readonly Place[],
  switches: readonly Place[],
): Refusal[] {
  const refusals = new Map<string, Refusal>()
  for (const [at, { values }] of layers.entries()) {
    const places = strictIn(values).filter((place) => isMissing(partAt(values, place)))
    if (places.length === 0) continue
    const merged = mergeLayers(layers.slice(at))
    for (const place of places) {
      const value = partAt(merged.values, place)
      // A later layer may have replaced the whole section, as `storage: 'memory'` does.
      const isInUse = typeof partAt(merged.values, place.slice(0, -1)) === 'object'
      if (!isMissing(value) || !isInUse || hasAlternative(merged.values, place)) continue
      const option = place.join('.')
      // The name of an entry in a secret map may be a secret too: the variable `KEYS=c2VjcmV0=` has only a name.
      const secretMap = secrets.find((secret) => secret.length < place.length && isWithin([secret], place))
      const isNameShown = secretMap === undefined || PLAIN_NAME.test(place.slice(secretMap.length).join('.'))
      const shown = isNameShown ? option : `${secretMap.join('.')}.[secret]`
      const path = placeOf(shown, sourceOf(merged.sources, option) ?? layers[at]!.layer)
      const advice = switches.some((keys) => keys.join('.') === option) ? WRITE_FALSE : LEAVE_OUT
      const message = `expected a value, found ${value === '' ? 'an empty text' : 'undefined'}. Is a variable unset?${advice}`
      refusals.set(option, asUnset({ path, message }))
    }
  }
  return [...refusals.values()]
}

/**
 * Refuses the empty variable of a strict option that is absent or off. If the config has a value, the variable merely
 * does not override it.
 */
export function emptyVariables(
  env: Environment,
  options: readonly Option[],
  layers: readonly ConfigLayer[],
  strictIn: StrictPlaces,
): Refusal[] {
  const { values } = mergeLayers(layers)
  return options.flatMap(({ variable, keys, path }) => {
    const empty =
      variable && [variable, ORIGINAL_NAMES.get(variable)].find((name) => name && env[name] === '')
    if (!empty || !strictIn(treeOf(keys, undefined)).some((place) => place.length === keys.length)) return []
    const isSettled = isOn(valueAt(values, keys)) || hasValue(env, variable)
    if (isSettled || isInUnusedSection(values, keys) || hasAlternative(values, keys)) return []
    return [
      refuseVariable(empty, `is empty, expected a value for ${path}. To go without it, unset the variable`),
    ]
  })
}

const isMissing = (value: unknown): boolean => value === undefined || value === ''

/** Whether one of an option's two variables has a value, although the other is empty. */
const hasValue = (env: Environment, variable: string): boolean =>
  Boolean(env[variable] || env[ORIGINAL_NAMES.get(variable) ?? variable])

/** Like `valueAt`, but also looks into lists. */
const partAt = (values: Tree, place: Place): unknown =>
  place.reduce<unknown>((outer, key) => (outer as Tree | null | undefined)?.[key], values)

/** Whether the config answers the same question with another option, as with `keyFile` instead of `key`. */
function hasAlternative(values: Tree, place: Place): boolean {
  const path = place.join('.')
  const otherStorage = { 'storage.dir': 'storage.postgres', 'storage.postgres': 'storage.dir' }[path] ?? []
  return alternativesTo(path)
    .concat(otherStorage)
    .some((option) => isOn(valueAt(values, option.split('.'))))
}

/** Whether a section around the option is off, and a variable could not turn it on. */
function isInUnusedSection(values: Tree, keys: Place): boolean {
  return keys.some((_, length) => {
    const outer = keys.slice(0, length)
    const section = valueAt(values, outer)
    if (section === undefined) return CHOOSE_THE_STORE.has(outer.join('.'))
    return section !== true && typeof section !== 'object'
  })
}
