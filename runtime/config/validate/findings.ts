/**
 * What the checks find in a config that is valid. A warning is logged, and the node starts. A refusal is a mistake that
 * probably loses data or lets someone in, so no node starts with it.
 *
 * A config with refusals still loads. Clients and commands such as `concord doctor` start no node, and an operator needs
 * them most when something is wrong.
 */
import { invalid, type Problem } from './problems.ts'

export interface Refusal extends Problem {
  /** True if the cause is a variable of this process, which a node in another mode need not have. */
  readonly isOfVariable?: boolean
  /** Set if the variable is refused for having no effect: the path of the option that it is meant for. */
  readonly unusedOption?: string
}

/** A string is a warning. */
export type Finding = string | Refusal

export const refuseVariable = (variable: string, message: string): Refusal => ({
  path: variable,
  message,
  isOfVariable: true,
})

export const refuseUnused = (variable: string, unusedOption: string, message: string): Refusal => ({
  ...refuseVariable(variable, message),
  unusedOption,
})

/** Whether the option at `path` lies inside a section, as `cluster.tls.ca` does in `cluster`. */
export const isInside = (section: string, path: string): boolean => path.startsWith(`${section}.`)

export const textOfRefusal = ({ path, message }: Refusal): string => `${path}: ${message}`

interface WithRefusals {
  readonly file: string | undefined
  readonly refusals: readonly Refusal[]
}

/** @throws `CONFIG_INVALID` - the config has refusals. `details.problems` lists them. */
export function checkMayStart({ file, refusals }: WithRefusals): void {
  if (refusals.length > 0) throw invalid(file ?? 'config', refusals)
}
