/**
 * Lets one `.env` file serve all modes. Such a file may hold CONCORD_BACKUP_KEY, although only `env.production` turns
 * backups on. Concord normally refuses to start if such an important variable has no effect (vital-variables.ts).
 * Outside production, it only warns if another mode uses the variable, or if the variable's option is in a section that
 * the config sets to `false`.
 */
import type { Place } from '../marks.ts'
import type { Option } from '../options.ts'
import { type Finding, isInside } from '../validate/findings.ts'
import { type Environment, environmentLayers } from './environment.ts'
import { type ConfigLayer, mergeLayers, type Tree, valueAt } from './layers.ts'
import type { Parts } from './split-config.ts'

/** Returns the merged options of each mode except `mode`. Production counts even if it has no section. */
export function valuesOfOtherModes(
  { base, modes }: Parts,
  mode: string | undefined,
  env: Environment,
  options: readonly Option[],
): Tree[] {
  if (modes.size === 0) return []
  const otherModes = [...new Set(['production', ...modes.keys()])].filter((name) => name !== mode)
  return otherModes.map((name) => {
    const written: ConfigLayer[] = [
      { layer: 'config', values: base },
      { layer: `env.${name}`, values: modes.get(name) ?? {} },
    ]
    // A variable can turn a section on, such as `plugins.backup.s3`, but only in a plugin that is on in that mode.
    const { values } = mergeLayers(written)
    const applies = ({ keys }: Option): boolean =>
      keys[0] !== 'plugins' || keys.length === 2 || Boolean(valueAt(values, keys.slice(0, 2)))
    return mergeLayers([...written, ...environmentLayers(env, options.filter(applies), written).layers])
      .values
  })
}

/** Returns the paths of those `sections` that are off in the active mode's `values`, and on in another mode. */
export const sectionsOfOtherModes = (
  sections: readonly Place[],
  values: Tree,
  otherValues: readonly Tree[],
): string[] =>
  sections
    .filter((keys) => !valueAt(values, keys) && otherValues.some((other) => valueAt(other, keys)))
    .map((keys) => keys.join('.'))

/** Turns the refusal of a variable without effect into a warning, if its option lies in one of `idleSections`. */
export function allowingIdle(finding: Finding, idleSections: readonly string[]): Finding {
  if (typeof finding === 'string') return finding
  const { path: variable, unusedOption = '' } = finding
  const idleSection = idleSections.find((section) => isInside(section, unusedOption))
  return idleSection === undefined ? finding : `${variable} has no effect: ${idleSection} is off in this mode`
}
