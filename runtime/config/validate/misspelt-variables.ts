/** Finds misspelt variables of the command line, for verbs that load no config. */
import { CLI_VARIABLES, type Environment, strayVariables } from '../load/environment.ts'
import { optionsOf } from '../options.ts'
import { configSchema } from '../schema.ts'
import { closestTo } from '../../../core/base/hints.ts'

const CONCORD = 'CONCORD_'
const WORDS = [...CLI_VARIABLES, 'CONCORD_DATA_DIR'].map((name) => name.slice(CONCORD.length))

/** A warning for each unknown variable whose name is similar to one of the command line. */
export function misspeltVariables(env: Environment): string[] {
  const knownNames = new Set<string | undefined>(optionsOf(configSchema).map(({ variable }) => variable))
  for (const word of WORDS) knownNames.add(CONCORD + word)
  return strayVariables(env, (name) => knownNames.has(name)).flatMap((name) => {
    const meant = closestTo(name.slice(CONCORD.length), WORDS)
    if (meant === undefined) return []
    return `${name} is not a variable of the command line. Did you mean "${CONCORD}${meant}"?`
  })
}
