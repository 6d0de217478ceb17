/** Finds a mode that lacks a section of `env`, and sections that were probably meant for a mode in which they do not apply. */
import { closestTo } from '../../../core/base/hints.ts'
import type { Finding } from './findings.ts'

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

/** Whether a mode is `production`, or another name for it, such as `prod`. */
export const isProduction = (mode: string | undefined): boolean =>
  mode !== undefined && usualName(mode) === 'production'

/** Whether this process runs in production, by the mode of its config if it has one, or by NODE_ENV. */
export const runsInProduction = (mode?: string): boolean =>
  isProduction(mode) || isProduction(process.env['NODE_ENV'])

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

/**
 * Refuses the sections that were probably meant for the active mode. If the mode has a section of its own, the other one
 * may be deliberate, as `local` is beside `development`. That is only a warning, except in production.
 */
export function findingsOfMode(mode: string | undefined, sections: readonly string[]): Finding[] {
  if (mode === undefined || sections.length === 0) return []
  const near = nearMisses(mode, sections)
  const hasOwn = sections.includes(mode)
  if (near.length === 0) return hasOwn || USUAL.includes(mode) ? [] : [withoutSection(mode, sections)]
  if (hasOwn && !isProduction(mode))
    return near.map((section) => `env.${section} ${ignoredIn(mode, section)}`)
  return near.map((section) => ({ path: `env.${section}`, message: ignoredIn(mode, section) }))
}

/**
 * Reports a mode such as `staging` that has no section. If production has one, the rest of the config is usually meant
 * for development. A server would then run without production's storage and `auth`, so that is refused.
 */
function withoutSection(mode: string, sections: readonly string[]): Finding {
  const production = sections.find(isProduction)
  if (production === undefined) return `mode "${mode}" has no section in env`
  return {
    path: `env.${mode}`,
    message: `found no section for mode "${mode}", so the node would run without the options in env.${production}. Add this section, which may be empty, or set NODE_ENV=${production}`,
  }
}

/** For `config validate`, which seldom runs in production: warns about the near misses of the other usual modes. */
export const warningsOfUsualModes = (active: string | undefined, sections: readonly string[]): string[] =>
  USUAL.filter((mode) => mode !== active).flatMap((mode) =>
    nearMisses(mode, sections)
      .filter((section) => section !== active)
      .map((section) => `env.${section} ${ignoredIn(mode, section)}`),
  )

const ignoredIn = (mode: string, section: string): string =>
  `is ignored in mode "${mode}": a section applies only in the mode of exactly its name. Move its options to env.${mode}, or set NODE_ENV=${section}`
