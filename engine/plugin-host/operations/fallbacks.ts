/** Lets a plugin gain an operation without breaking the plugins that already use its name: see `Operation.isFallback`. */
import { isFallbackMethod } from '../../private-interfaces/fallback-methods.ts'
import type { AnyDefinition } from '../definition.ts'
import type { Operation } from './operation.ts'
import { commandsOf, verbName } from '../verbs/operation-verb.ts'

/** The definition without the fallback operations and methods, and the verbs of such operations, whose names the others use. */
export function withoutReplaced(definition: AnyDefinition, all: readonly AnyDefinition[]): AnyDefinition {
  const declared = Object.entries(definition.operations ?? {})
  if (!declared.some(([, { isFallback }]) => isFallback === true)) return definition
  const others = all.filter((plugin) => plugin !== definition)
  const names = others.flatMap(({ operations, methods }) => Object.keys({ ...operations, ...methods }))
  const verbs = others.flatMap((plugin) => commandsOf(plugin).map(({ name }) => name))
  const keptOperations = declared.flatMap(([name, operation]): [string, Operation][] => {
    if (operation.isFallback !== true) return [[name, operation]]
    if (names.some((takenName) => overlap(name, takenName, '.'))) return []
    const verb = verbName(name, operation)
    const isVerbTaken = verb !== undefined && verbs.some((takenVerb) => overlap(verb, takenVerb, ' '))
    return [[name, isVerbTaken ? { ...operation, verb: false } : operation]]
  })
  const methods = Object.entries(definition.methods ?? {}).filter(
    ([name, method]) =>
      !isFallbackMethod(method) || !names.some((takenName) => overlap(name, takenName, '.')),
  )
  return {
    ...definition,
    operations: Object.fromEntries(keptOperations),
    methods: Object.fromEntries(methods),
  }
}

/** Whether the names are equal, or one is the group of the other, such as `history` and `history.list`. */
const overlap = (a: string, b: string, separator: string): boolean =>
  a === b || a.startsWith(b + separator) || b.startsWith(a + separator)
