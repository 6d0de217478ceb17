/** Collects the operations of all plugins of a node. Names must be unique, and must differ from the store's own. */
import { ConcordError } from '../../../core/errors.ts'
import type { ObserverGuard } from '../../../core/hooks/taps.ts'
import type { KnownOperation } from '../context-types.ts'
import type { AnyDefinition } from '../definition.ts'
import { BESIDE_INPUT, type Registered } from './operation-calls.ts'
import { routeOf } from '../routes/operation-route.ts'
import { verbName } from '../verbs/operation-verb.ts'
import type { CallerState, WriteAuthority } from '../state/space.ts'
import type { Route } from '../routes/routes.ts'
import { addPluginMethod, ownNames, storeOperations } from '../../calls/store-methods.ts'

/**
 * @param callOptions options of the store's calls that plugins declare: they are passed together with an input, too.
 * @param service what the `setup` of a plugin has returned.
 * @throws `PLUGIN_INVALID`
 */
export function operationsOf(
  definitions: readonly AnyDefinition[],
  callOptions: ReadonlyMap<string, string>,
  service: (plugin: string) => unknown,
  stateFor: (plugin: string, authority: WriteAuthority) => CallerState,
  guard: ObserverGuard,
): ReadonlyMap<string, Registered> {
  const found = new Map<string, Registered>()
  const verbs = new Map(
    definitions.flatMap(({ name, commands = [] }) => commands.map((command) => [command.name, name])),
  )
  for (const { name: plugin, operations = {} } of definitions) {
    for (const [name, operation] of Object.entries(operations)) {
      const invalid = (why: string): ConcordError =>
        new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": operation ${name}: ${why}`, {
          details: { plugin, operation: name },
        })
      const other = found.get(name)
      if (other !== undefined) throw invalid(`the plugin "${other.plugin}" has one of that name`)
      const [first] = name.split('.') as [string]
      if (ownNames.has(first)) throw invalid('the store has a member of its own of that name')
      const within = [...found.keys()].find((known) => known.startsWith(`${name}.`)) ?? found.get(first)?.name
      if (within !== undefined)
        throw invalid(`"${first}" would be a method and an object with methods, by ${within}`)
      for (const field of Object.keys(operation.input ?? {})) {
        if (BESIDE_INPUT.has(field) || callOptions.has(field))
          throw invalid(`input.${field}: that is an option of every call`)
      }
      const verb = verbName(name, operation)
      const owner = verb === undefined ? undefined : verbs.get(verb)
      if (owner !== undefined) throw invalid(`the plugin "${owner}" has the verb "${verb}"`)
      if (verb !== undefined) verbs.set(verb, plugin)
      found.set(name, {
        plugin,
        name,
        operation,
        service: () => service(plugin),
        stateFor: (authority) => stateFor(plugin, authority),
        guard,
      })
    }
  }
  checkMethodNames(definitions, found)
  for (const { name, plugin, operation } of found.values()) {
    addPluginMethod(name, { plugin, isStream: operation.stream === true })
  }
  return found
}

/** Methods share their names with operations, and with the members of the store. */
function checkMethodNames(
  definitions: readonly AnyDefinition[],
  operations: ReadonlyMap<string, Registered>,
): void {
  const taken = [...operations.keys()]
  for (const { name: plugin, methods = {} } of definitions) {
    for (const name of Object.keys(methods)) {
      const [first] = name.split('.') as [string]
      const other = ownNames.has(first)
        ? first
        : taken.find((known) => known === name || known === first || known.startsWith(`${name}.`))
      if (other !== undefined) {
        const text = `plugin "${plugin}": method ${name}: the store has db.${other} already`
        throw new ConcordError('PLUGIN_INVALID', text, { details: { plugin, operation: name } })
      }
      taken.push(name)
    }
  }
}

/** The operations of the store, then those of the plugins. */
export function knownOperations(ofPlugins: ReadonlyMap<string, Registered>): readonly KnownOperation[] {
  return Object.freeze([
    ...storeOperations.map(({ name, acceptsConsistency }) => ({
      name,
      plugin: undefined,
      hasConsistency: acceptsConsistency,
    })),
    { name: 'entries', plugin: undefined, hasConsistency: true },
    ...[...ofPlugins.values()].map(({ name, plugin, operation: { isAdminChange, isRenewed } }) => ({
      name,
      plugin,
      hasConsistency: false,
      ...(isAdminChange && { isAdminChange }),
      ...(isRenewed && { isRenewal: true as const }),
    })),
  ])
}

/** The HTTP routes of a plugin's operations: of its fallbacks, or of the others. */
export const routesOf = (
  operations: ReadonlyMap<string, Registered>,
  plugin: string,
  { areFallbacks = false } = {},
): readonly Route[] =>
  [...operations.values()]
    .filter((one) => one.plugin === plugin && (one.operation.isFallback === true) === areFallbacks)
    .flatMap((one) => routeOf(one) ?? [])
