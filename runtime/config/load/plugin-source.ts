/**
 * Finds out the name of a plugin and how to import it, if possible without running its code.
 *
 * A plugin is either built in, or listed in the config's array `use`. An entry of `use` is a package name, a path, or
 * the plugin object itself, which is called the "definition". This file turns each of these into a `Candidate`, which
 * has the plugin's name and a function that imports the definition.
 *
 * The config turns plugins on by name, under `plugins`. A plugin that is off should not be imported, so its name is
 * needed before its code. For a package, the name comes from the field `concord.plugin` of its package.json, or else
 * from the package name: `concord-plugin-acme` contains the plugin `acme`. If neither gives a name, the module is
 * imported at once to find out.
 */
import { readFileSync } from 'node:fs'
import * as nodeModule from 'node:module'
import { pathToFileURL } from 'node:url'
import { hideCredentials } from '../../../core/credentials.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type AnyDefinition, checkDefinition } from '../../../engine/plugin-host/definition.ts'
import {
  isOperationName,
  methodNames,
  operationNames,
} from '../../../engine/plugin-host/operations/operation-definition.ts'
import type { BuiltinPlugin, OperationNames } from '../../../engine/plugin.ts'
import { addCommand, packageManagerOf } from '../packages/package-manager.ts'
import { importConfigCode } from './import-config-code.ts'
import { isPlainObject } from './layers.ts'
import { realFileAdvice } from './real-file.ts'

/** An available plugin. Its code is not imported yet, unless that was needed to find its name. */
export interface Candidate {
  readonly name: string
  /**
   * The names of the options that the plugin adds to calls such as `db.get()`. If a call uses such an option while the
   * plugin is off, this list lets the error name the plugin. Undefined if only the plugin's code has the names.
   */
  readonly callOptions?: readonly string[] | undefined
  /**
   * The names of the functions that the plugin adds to the store, as far as they are known without its code. Each name
   * maps to what the function returns: 'promise' or 'stream'.
   */
  readonly operations?: OperationNames | undefined
  /** Where the plugin comes from, for messages: `built in`, `use[0]` or `use[0] (concord-plugin-acme)`. */
  readonly source: string
  /**
   * Imports the code.
   *
   * @throws `PLUGIN_UNKNOWN` - the package is not installed. `PLUGIN_INVALID` - the package cannot be
   *   imported, or its definition is invalid or has an unexpected name. `PLUGIN_FAILED` - its code threw
   *   while it was imported.
   */
  readonly load: () => Promise<AnyDefinition>
}

/**
 * Makes the candidate for a built-in plugin. `builtin` is a function that imports the plugin. Its properties list the
 * plugin's operations, methods and call options.
 */
export function builtinPlugin(name: string, builtin: BuiltinPlugin): Candidate {
  const source = 'built in'
  const load = async () => named(name, source, await importing(name, source, builtin))
  const operations = { ...builtin.operations, ...methodNames(builtin.methods?.names ?? []) }
  return { name, callOptions: builtin.callOptions ?? [], operations, source, load }
}

/**
 * Makes the candidate for `item`, which is one entry of `use`.
 *
 * @param place names the entry in messages, for example `use[0]`.
 * @param from where a package name or path is resolved from: the config file, or a directory with a slash at its end.
 * @throws `CONFIG_INVALID` - the entry is neither an object nor a string. `PLUGIN_INVALID` - it is an invalid
 *   definition. Also the errors of `Candidate.load`, if the module has to be imported to learn the plugin's name.
 */
export async function usedPlugin(item: unknown, place: string, from: string): Promise<Candidate> {
  if (typeof item !== 'string') {
    const definition = withOwnCommandNames(definitionOf(item, place))
    return loaded(definition, place)
  }
  const source = `${place} (${item})`
  const { name, callOptions, operations } = declaredByPackage(item, from)
  const load = async () => {
    const url = locate(item, place, from)
    return withOwnCommandNames(await importing(name ?? item, source, () => importConfigCode(url)))
  }
  if (name === undefined) return loaded(await load(), source)
  return { name, callOptions, operations, source, load: async () => named(name, source, await load()) }
}

/** Makes the candidate for a definition that is already imported. */
function loaded(definition: AnyDefinition, source: string): Candidate {
  const { name, callOptions = [] } = definition
  const operations = { ...operationNames(definition), ...methodNames(Object.keys(definition.methods ?? {})) }
  return { name, callOptions, operations, source, load: () => Promise.resolve(definition) }
}

function definitionOf(item: unknown, place: string): AnyDefinition {
  if (typeof item === 'object' && item !== null) return checkDefinition(item) as unknown as AnyDefinition
  const hint =
    typeof item === 'function' ? '; a plugin is not called: its options go under plugins.<name>' : ''
  const text = `${place}: found ${typeof item}, expected a plugin or the name of a package${hint}`
  throw new ConcordError('CONFIG_INVALID', text, { details: { path: place } })
}

// ------------------------------------------------------------------------------------------------ packages

const CONVENTION = /^(?:@[^/]+\/)?concord-plugin-([a-z0-9-]+)$/

interface PackageDeclaration {
  readonly name: string | undefined
  readonly callOptions: readonly string[] | undefined
  readonly operations: OperationNames | undefined
}

/**
 * Returns what a package declares about its plugin under the key `concord` of its package.json. Runs no code of the
 * package. A field of the wrong shape is ignored.
 */
function declaredByPackage(specifier: string, from: string): PackageDeclaration {
  let declared: PackageJson['concord']
  try {
    const file = isPath(specifier) ? undefined : nodeModule.findPackageJSON(specifier, from)
    const json =
      file === undefined ? undefined : (JSON.parse(readFileSync(file, 'utf8')) as PackageJson | null)
    declared = json?.concord
  } catch {
    // The package is not installed, or not readable. That is reported later, if the plugin has to be imported.
  }
  const { plugin, callOptions, operations } = declared ?? {}
  const name = typeof plugin === 'string' ? plugin : CONVENTION.exec(specifier)?.[1]
  return {
    name,
    callOptions: isListOfNames(callOptions) ? callOptions : undefined,
    operations: areOperationNames(operations) ? operations : undefined,
  }
}

interface PackageJson {
  readonly concord?: {
    readonly plugin?: unknown
    readonly callOptions?: unknown
    readonly operations?: unknown
  }
}

const isListOfNames = (value: unknown): value is readonly string[] =>
  Array.isArray(value) && value.every((name) => typeof name === 'string')

const areOperationNames = (value: unknown): value is OperationNames =>
  isPlainObject(value) &&
  Object.entries(value).every(
    ([name, gives]) => isOperationName(name) && (gives === 'promise' || gives === 'stream'),
  )

/**
 * Returns the URL of the module that `specifier` names, searching from the file or directory `from`.
 *
 * `import.meta.resolve` would search from this file, so `require.resolve` is used instead. Its drawback is that it
 * cannot find a package whose `exports` have only the condition "import".
 */
function locate(specifier: string, place: string, from: string): string {
  try {
    return pathToFileURL(nodeModule.createRequire(from).resolve(specifier)).href
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code
    if (code === 'ERR_PACKAGE_PATH_NOT_EXPORTED') {
      invalid(
        specifier,
        `${place}: the package "${specifier}" has no export with the condition "default". Its author should ` +
          `write "exports": { ".": { "default": "./index.js" } }. Until then, import the plugin in a ` +
          'concord.config.ts and put what you imported into `use`.',
        error,
      )
    }
    const advice = isPath(specifier)
      ? realFileAdvice(error) || '.'
      : `. Install it there: ${addCommand(packageManagerOf(from), [specifier])}`
    // The specifier may be the URL of a repository, with a password that the error of Node.js would repeat.
    const shown = hideCredentials(specifier)
    throw new ConcordError('PLUGIN_UNKNOWN', `${place}: cannot find "${specifier}" from ${from}${advice}`, {
      cause: shown === specifier ? error : undefined,
      details: { specifier: shown, from },
    })
  }
}

function isPath(specifier: string): boolean {
  return /^\.{0,2}\//.test(specifier)
}

/** Imports a module by calling `load`, and returns the checked definition that the module exports. */
async function importing(name: string, source: string, load: () => Promise<object>): Promise<AnyDefinition> {
  let module: object
  try {
    module = await load()
  } catch (error) {
    if (ConcordError.is(error)) throw error
    throw notImported(name, source, error)
  }
  const definition = definitionIn(module)
  if (definition === undefined) invalid(name, `${source} exports no plugin, or several and none as default`)
  return checkDefinition(definition) as unknown as AnyDefinition
}

/** Converts the error of a failed import into an error that names the plugin and, if possible, the remedy. */
function notImported(name: string, source: string, error: unknown): ConcordError {
  const { code, message } = error as NodeJS.ErrnoException
  const details = { plugin: name, step: 'import' }
  if (code === 'ERR_UNSUPPORTED_NODE_MODULES_TYPE_STRIPPING') {
    const text = `${source} is TypeScript, which Node.js does not run inside node_modules: a package ships JavaScript`
    return new ConcordError('PLUGIN_INVALID', text, { cause: error, details })
  }
  const missing =
    code === 'ERR_MODULE_NOT_FOUND' ? /Cannot find package '([^']+)'/.exec(message)?.[1] : undefined
  const advice =
    missing === undefined
      ? realFileAdvice(error)
      : ` It needs the package "${missing}": ${addCommand(packageManagerOf(process.cwd()), [missing])}`
  return new ConcordError(
    'PLUGIN_FAILED',
    `plugin "${name}" (${source}) could not be imported: ${message ?? String(error)}${advice}`,
    { cause: error, details },
  )
}

/**
 * Finds the definition among the exports of a module. Returns the first of these that exists, or else undefined:
 * - The default export, if it is a definition.
 * - `default.default`, which is the default export of a module that was compiled to CommonJS.
 * - The only definition among the named exports and the fields of the default export.
 */
function definitionIn(module: object): object | undefined {
  const main = (module as { default?: unknown }).default
  for (const candidate of [main, (main as { default?: unknown } | undefined)?.default]) {
    if (looksLikeDefinition(candidate)) return candidate
  }
  const inside = typeof main === 'object' && main !== null ? Object.values(main) : []
  const plugins = new Set([...Object.values(module), ...inside].filter(looksLikeDefinition))
  return plugins.size === 1 ? [...plugins][0] : undefined
}

function looksLikeDefinition(value: unknown): value is object {
  return typeof value === 'object' && value !== null && 'name' in value && 'apiVersion' in value
}

/** Returns the definition. Throws if its name is not the one that was expected before the import. */
function named(name: string, source: string, definition: AnyDefinition): AnyDefinition {
  if (definition.name === name) return definition
  return invalid(name, `${source} defines the plugin "${definition.name}", and must define "${name}"`)
}

/**
 * Returns the definition, after checking the commands that it adds to the command line. Each must begin with the
 * plugin's name, as in `concord acme sync`. Built-in plugins are exempt from this rule.
 */
function withOwnCommandNames(definition: AnyDefinition): AnyDefinition {
  const { name, commands = [] } = definition
  for (const command of commands) {
    if (command.name.startsWith(`${name} `)) continue
    invalid(name, `the command "${command.name}" must begin with the plugin's name: "${name} …"`)
  }
  return definition
}

function invalid(plugin: string, reason: string, cause?: unknown): never {
  throw new ConcordError('PLUGIN_INVALID', `plugin "${plugin}": ${reason}`, { cause, details: { plugin } })
}
