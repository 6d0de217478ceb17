/** Warnings about sections of `env` that were probably meant for a mode in which they do not apply. */
import { closestTo } from '../../../core/base/hints.ts'

/** The usual modes, with the other names that people give them. */
const OTHER_NAMES: Readonly<Record<string, readonly string[]>> = {
  production: ['prod', 'prd', 'live'],
  development: ['dev', 'devel', 'develop', 'local'],
  test: ['tests', 'testing'],
  staging: ['stage', 'stg'],
}
/** The values that tools give to NODE_ENV. */
const USUAL = ['development', 'test', 'production']

function usualName(name: string): string {
  const plain = name.trim().toLowerCase()
  return Object.keys(OTHER_NAMES).find((usual) => OTHER_NAMES[usual]!.includes(plain)) ?? plain
}

/**
 * The sections that were probably meant for `mode`. Beside its own section only other spellings count: `production-eu`
 * may well be a mode of its own.
 */
function nearMisses(mode: string, sections: readonly string[]): string[] {
  const meant = usualName(mode)
  const isNear = (name: string): boolean =>
    closestTo(name, [meant]) !== undefined ||
    (Math.min(name.length, meant.length) >= 3 && (meant.startsWith(name) || name.startsWith(meant)))
  const hasOwn = sections.includes(mode)
  return sections.filter(
    (section) =>
      section !== mode && (usualName(section) === meant || (!hasOwn && isNear(usualName(section)))),
  )
}

/** For the active mode: sections with a similar name, or no section for a mode whose name is not a usual one. */
export function warningsOfMode(mode: string | undefined, sections: readonly string[]): string[] {
  if (mode === undefined || sections.length === 0) return []
  const near = nearMisses(mode, sections)
  if (sections.includes(mode) || USUAL.includes(mode)) return near.map((section) => ignoredIn(mode, section))
  const hint = near.length === 0 ? '' : ` Did you mean "${near[0]!}"?`
  return [`mode "${mode}" has no section in env.${hint}`]
}

/** For `config validate`, which seldom runs in production: the same for the other usual modes. */
export const warningsOfUsualModes = (active: string | undefined, sections: readonly string[]): string[] =>
  USUAL.filter((mode) => mode !== active).flatMap((mode) =>
    nearMisses(mode, sections)
      .filter((section) => section !== active)
      .map((section) => ignoredIn(mode, section)),
  )

const ignoredIn = (mode: string, section: string): string =>
  `env.${section} is ignored in mode "${mode}": a section applies only in the mode of exactly its name. Write env.${mode}, or set NODE_ENV=${section}`
