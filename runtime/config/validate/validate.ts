/**
 * Validators: one for core, and one for each plugin. The build compiles those of core and of the built-in plugins.
 *
 * The validator of a plugin fills in its defaults. That of core does not: ajv ignores defaults inside a union, so
 * resolve.ts fills them in by the schema.
 */
import type { Ajv2020 } from 'ajv/dist/2020.js'
import { ConcordError } from '../../../core/errors.ts'
import { compiledCore, compiledNone } from './core-validators.ts'
import { FOR_PLUGINS, type Validate } from './dialect.ts'
import { ownsVariable, isInjectedByKubernetes } from '../load/environment.ts'
import type { Layer, Tree } from '../load/layers.ts'
import { marked } from '../marks.ts'
import { configSchema } from '../schema.ts'
import type { Option, Schema } from '../options.ts'
import { isUnset, problemsOf, type Problem, withoutNoise } from './problems.ts'

/**
 * Checks a config without `plugins`, `use` and `env` against core's schema.
 *
 * @param plugins names of plugins, whose options may have been written at the top.
 */
export function validateCore(
  values: Tree,
  sources: ReadonlyMap<string, Layer>,
  plugins: readonly string[],
): Problem[] {
  if (compiledCore(values)) return []
  return problemsOf(compiledCore.errors ?? [], marked(configSchema, values, 'x-secret'), [], sources, plugins)
}

/** The same for an inactive mode: missing options and empty secrets are ignored, because another layer may set them. */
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
 * Checks a plugin's options against its schema and fills in its defaults, in place. `isTrusted`: the schema is known to be
 * valid. A test checks those of built-in plugins, because validating a schema takes longer than compiling it.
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

async function compilePlugin(name: string, schema: object, isTrusted: boolean): Promise<Validate> {
  const before = compiled.get(schema)
  if (before !== undefined) return before
  if (isTrusted) {
    const { compiledAhead } = await import('./plugin-validators.ts')
    const ahead = compiledAhead.get(JSON.stringify(schema))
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
 * Checks that the variables of a plugin have its name, by which they are recognized while it is off, and are unique.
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
