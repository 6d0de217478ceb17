/**
 * Decides in which order a node sets up its plugins, because a plugin may use another one during its `setup`.
 *
 * A plugin names its dependencies in two lists. The plugins in `requires` must be turned on, and are set up before it.
 * The plugins in `after` are set up before it if they are on, and are otherwise ignored.
 *
 * The sort repeatedly takes the first remaining plugin whose dependencies have all been placed (Kahn's algorithm). For
 * example, if the config lists a, b and c, and a requires b, the order is b, a, c. The rest of the file builds the
 * errors for a missing plugin and for a cycle.
 */
import { ConcordError } from '../../core/errors.ts'
import type { AnyDefinition } from './definition.ts'
import { closestTo, didYouMean } from '../../core/base/hints.ts'
import { abridge, quote } from '../../core/base/quote.ts'

interface Ordered {
  readonly definition: AnyDefinition
}

/**
 * Returns the plugins in the order of their setup.
 *
 * @param plugins the plugins that are on, in the order of the config.
 * @param knownNames the names of all available plugins, to tell a plugin that is off from one that does not exist.
 * @throws `PLUGIN_NOT_ENABLED`, `PLUGIN_UNKNOWN` - a required plugin is off, or does not exist. `PLUGIN_INVALID` - the
 *   dependencies form a cycle. Each message shows the chain of plugins that leads to the problem.
 */
export function sortPlugins<P extends Ordered>(
  plugins: readonly P[],
  knownNames: Iterable<string> = [],
): P[] {
  const byName = new Map(plugins.map((plugin) => [plugin.definition.name, plugin]))
  checkRequired(plugins, byName, new Set(knownNames))
  const placed = new Set<string>()
  const sorted: P[] = []
  while (sorted.length < plugins.length) {
    const next = plugins.find(
      ({ definition }) =>
        !placed.has(definition.name) &&
        dependenciesOf(definition).every(({ name }) => placed.has(name) || !byName.has(name)),
    )
    if (next === undefined) throw cycle(plugins.filter(({ definition }) => !placed.has(definition.name)))
    placed.add(next.definition.name)
    sorted.push(next)
  }
  return sorted
}

interface Dependency {
  readonly name: string
  readonly how: 'requires' | 'comes after'
}

function dependenciesOf({ requires = [], after = [] }: AnyDefinition): Dependency[] {
  return [
    ...requires.map((name) => ({ name, how: 'requires' }) as const),
    ...after.map((name) => ({ name, how: 'comes after' }) as const),
  ]
}

function checkRequired(
  plugins: readonly Ordered[],
  byName: ReadonlyMap<string, Ordered>,
  knownNames: ReadonlySet<string>,
): void {
  for (const { definition } of plugins) {
    for (const name of definition.requires ?? []) {
      if (byName.has(name)) continue
      const chain = [...requirersOf(definition.name, plugins), name]
        .map((link) => `"${link}"`)
        .join(' requires ')
      if (!knownNames.has(name)) throw unknownPlugin(name, [...knownNames, ...byName.keys()], chain)
      throw new ConcordError(
        'PLUGIN_NOT_ENABLED',
        `${chain}, which is not on. Turn it on: plugins: { ${JSON.stringify(name)}: true }`,
        { details: { plugin: definition.name, requires: name } },
      )
    }
  }
}

/**
 * Returns a chain of plugins that ends at `name`, in which each plugin requires the next. If a requires b, and b
 * requires c, the chain for c is a, b, c. It shows the user why c is needed.
 */
function requirersOf(name: string, plugins: readonly Ordered[]): string[] {
  const chain = [name]
  for (;;) {
    const first = chain[0] as string
    const above = plugins.find(
      ({ definition }) => definition.requires?.includes(first) && !chain.includes(definition.name),
    )
    if (above === undefined) return chain
    chain.unshift(above.definition.name)
  }
}

/**
 * Builds the error for a cycle. `stuck` has the plugins that could not be placed. Each of them depends on a stuck
 * plugin, so following the dependencies must lead to a plugin that was already visited.
 */
function cycle(stuck: readonly Ordered[]): ConcordError {
  const byName = new Map(stuck.map((plugin) => [plugin.definition.name, plugin]))
  const names: string[] = []
  const links: string[] = []
  let at = stuck[0] as Ordered
  while (!names.includes(at.definition.name)) {
    const next = dependenciesOf(at.definition).find(({ name }) => byName.has(name)) as Dependency
    names.push(at.definition.name)
    links.push(`"${at.definition.name}" ${next.how} "${next.name}"`)
    at = byName.get(next.name) as Ordered
  }
  // Leave out the plugins that only lead to the cycle, and are not part of it.
  const start = names.indexOf(at.definition.name)
  return new ConcordError(
    'PLUGIN_INVALID',
    `the plugins wait for each other: ${links.slice(start).join(', ')}`,
    {
      details: { cycle: names.slice(start) },
    },
  )
}

/**
 * Builds the error for a name that no plugin has, with a suggestion and a list of the known names.
 *
 * @param where says where the name was found: a path in the config, a plugin that requires it, or a call.
 */
export function unknownPlugin(name: string, knownNames: Iterable<string>, where: string): ConcordError {
  const names = [...new Set(knownNames)].sort()
  const all =
    names.length === 0 ? 'No plugin is built in, and `use` has none' : `There are ${names.join(', ')}`
  return new ConcordError(
    'PLUGIN_UNKNOWN',
    `${where}: no plugin is named ${quote(name)}.${didYouMean(name, names)} ${all}.`,
    { details: { plugin: abridge(name), known: names, suggestion: closestTo(name, names) } },
  )
}
