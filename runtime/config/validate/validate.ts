/**
 * Checks the options of a config against their JSON Schemas with ajv, and returns the mistakes as `Problem`s.
 *
 * "Core", which is Concord without its plugins, has one schema, and each plugin has its own. Loading ajv and compiling
 * a schema would slow down each start. So the validators of core and of the built-in plugins are compiled ahead, by the
 * build. ajv itself is imported only when another schema has to be compiled.
 *
 * The validator of a plugin also fills in the plugin's defaults. Core's validator does not, because ajv ignores
 * defaults inside a union such as `storage`. resolve.ts fills in core's defaults instead.
 *
 * The parameter `sources` tells which part of the config or which environment variable has set each option, so that a
 * message can point there. `marked(…, 'x-secret')` finds the secret values, which a message must not quote.
 */
import type { Ajv2020 } from 'ajv/dist/2020.js'
import { ConcordError } from '../../../core/errors.ts'
import { compiledCore, compiledNone } from './core-validators.ts'
import { FOR_PLUGINS, rulesOf, type Validate } from './dialect.ts'
import { ownsVariable, isInjectedByKubernetes } from '../load/environment.ts'
import type { Layer, Tree } from '../load/layers.ts'
import { marked } from '../marks.ts'
import { configSchema } from '../schema.ts'
import type { Option, Schema } from '../options.ts'
import { isUnset, problemsOf, type Problem, withoutNoise } from './problems.ts'

/**
 * Checks a config without `plugins`, `use` and `env` against core's schema.
 *
 * @param plugins the names of the available plugins, to suggest `plugins.http` for an `http` at the top level.
 */
export function validateCore(
  values: Tree,
  sources: ReadonlyMap<string, Layer>,
  plugins: readonly string[],
): Problem[] {
  if (compiledCore(values)) return []
  return problemsOf(compiledCore.errors ?? [], marked(configSchema, values, 'x-secret'), [], sources, plugins)
}

/**
 * Like `validateCore`, but for a mode that is not active, such as `env.production` during development. Missing options
 * and empty secrets are ignored, because environment variables may supply them where that mode is used.
 */
export function validatePartial(
  values: Tree,
  sources: ReadonlyMap<string, Layer>,
  plugins: readonly string[],
): Problem[] {
  if (compiledCore(values)) return []
  const errors = withoutNoise(compiledCore.errors ?? []).filter((error) => !isUnset(error))
  return problemsOf(errors, marked(configSchema, values, 'x-secret'), [], sources, plugins)
}

/**
 * Checks a plugin's options against its schema, and writes the defaults into `options`. A plugin without a schema
 * accepts no options.
 *
 * @param isTrusted skips the check that the schema itself is valid, which takes longer than compiling it. This is for
 *   built-in plugins, whose schemas are checked by a test.
 */
export async function validatePlugin(
  name: string,
  schema: object | undefined,
  options: Tree,
  sources: ReadonlyMap<string, Layer>,
  isTrusted = false,
): Promise<Problem[]> {
  const validate = schema === undefined ? compiledNone : await compilePlugin(name, schema, isTrusted)
  if (validate(options)) return []
  return problemsOf(
    validate.errors ?? [],
    marked(schema ?? {}, options, 'x-secret'),
    ['plugins', name],
    sources,
  )
}

const compiled = new WeakMap<object, Validate>()
let forPlugins: Ajv2020 | undefined

/** Returns the validator for a plugin's schema. Compiles it only if neither this process nor the build has done so. */
async function compilePlugin(name: string, schema: object, isTrusted: boolean): Promise<Validate> {
  const before = compiled.get(schema)
  if (before !== undefined) return before
  if (isTrusted) {
    const { compiledAhead } = await import('./plugin-validators.ts')
    const ahead = compiledAhead.get(rulesOf(schema))
    if (ahead !== undefined) return ahead
  }
  const { Ajv2020 } = await import('ajv/dist/2020.js')
  forPlugins ??= new Ajv2020(FOR_PLUGINS)
  try {
    if (!isTrusted) void forPlugins.validateSchema(schema, true)
    const validate = forPlugins.compile(schema as Schema)
    compiled.set(schema, validate)
    return validate
  } catch (cause) {
    throw new ConcordError(
      'PLUGIN_INVALID',
      `plugin "${name}": its options are not a valid JSON Schema: ${(cause as Error).message}`,
      { cause, details: { plugin: name, field: 'options' } },
    )
  }
}

/**
 * Checks the names of the environment variables that set a plugin's options. For the plugin `acme`, they must have the
 * form `CONCORD_ACME_*` or `CONCORD_PLUGINS_ACME_*`. While a plugin is off, its schema is not loaded, so only this
 * prefix tells whose variable it is. The one exception is `CONCORD_BOOTSTRAP_TOKEN` of the plugin `auth`.
 *
 * @param taken the variables of core and of other plugins, which this plugin must not use.
 * @throws `PLUGIN_INVALID` - a variable has another prefix, is taken, or is one that Kubernetes sets.
 */
export function checkVariables(name: string, options: readonly Option[], taken: ReadonlySet<string>): void {
  for (const { variable, path } of options) {
    if (variable === undefined) continue
    const wrong = isInjectedByKubernetes(variable)
      ? 'which Kubernetes sets for a Service named "concord"'
      : taken.has(variable)
        ? 'which belongs to another option'
        : ownsVariable(name, variable)
          ? undefined
          : 'expected a name that starts with CONCORD_PLUGINS_ or CONCORD_ and the name of the plugin'
    if (wrong === undefined) continue
    throw new ConcordError('PLUGIN_INVALID', `plugin "${name}": ${path} is set by ${variable}, ${wrong}`, {
      details: { plugin: name, field: path, variable },
    })
  }
}
