/**
 * Answers the question "why does this option have this value?", and prepares a config for printing.
 *
 * A config is merged from several sources, called layers. In rising precedence they are the config object, its `env`
 * section for the current mode, and the `CONCORD_*` environment variables. An option that no layer sets has its
 * default. For example, if the config sets `log.level` to `info` and CONCORD_LOG_LEVEL is `debug`, the explanation
 * lists both layers, and names the variable as the source of the value.
 *
 * The results are meant to be shown, so secrets are hidden. The schemas of the options mark secrets with `x-secret`.
 * `markedInConfig` finds the places with that mark, and `redact` hides the values there.
 */
import { ConcordError } from '../../core/errors.ts'
import { closestTo } from '../../core/base/hints.ts'
import { sourceOf, treeOf, valueAt, type Layer, type Tree } from './load/layers.ts'
import { typeOf, type Option } from './options.ts'
import { redact } from './redact.ts'
import { markedInConfig, originOf, type ResolvedConfig } from './resolve.ts'
import { configSchema } from './schema.ts'

export interface Explanation {
  readonly path: string
  /** The value that is in effect, with secrets hidden. Undefined if the option is not set and has no default. */
  readonly value: unknown
  /** The layer that the value comes from. */
  readonly source: Layer
  readonly default: unknown
  /** The layers that set the option, lowest precedence first, each with its value. Secrets are hidden. */
  readonly layers: readonly { readonly layer: Layer; readonly value: unknown }[]
  /** The environment variable that can set the option, whether or not the variable is set now. */
  readonly variable: string | undefined
  readonly type: string
  readonly unit: string | undefined
  readonly description: string | undefined
  readonly secret: boolean
}

/**
 * Explains the option at `path`, such as `storage.fsync` or `plugins.http.port`. The path may also name one entry of an
 * option that is a map, such as `cluster.members.n1`.
 *
 * @throws `INVALID_ARGUMENT` - there is no such option; the message suggests a similar one.
 */
export function explain(config: ResolvedConfig, path: string): Explanation {
  const { layers, options } = requireOrigin(config)
  const option =
    options.find((candidate) => candidate.path === path) ??
    options.find((candidate) => isInMap(candidate, path))
  if (option === undefined) throw unknownPath(path, options)
  // For an entry of a map, the rest of the path is one key, even if it contains dots.
  const keys = option.path === path ? option.keys : [...option.keys, path.slice(option.path.length + 1)]
  const shown = (tree: object): unknown =>
    redact(valueAt(tree, keys), markedInConfig(tree, config.definitions, 'x-secret'), keys)
  return {
    path,
    value: shown(config),
    source: sourceOf(config.sources, path) ?? 'default',
    // `markedInConfig` needs a config, not a single value. So `treeOf` puts the default into an otherwise empty config.
    default: redact(
      option.default,
      markedInConfig(treeOf(option.keys, option.default), config.definitions, 'x-secret'),
      option.keys,
    ),
    layers: layers
      .filter(({ values }) => valueAt(values, keys) !== undefined)
      .map(({ layer, values }) => ({ layer, value: shown(values) })),
    variable: option.variable,
    type: typeOf(option.schema),
    unit: option.schema['x-unit'],
    description: option.schema.description,
    secret: option.secret,
  }
}

/** Returns the paths of all options of this config: Concord's own options, and those of the plugins that are on. */
export const optionPaths = (config: ResolvedConfig): string[] =>
  requireOrigin(config).options.map(({ path }) => path)

/** Returns the whole config for printing. Secrets are hidden, and the plugins in `use` appear only by name. */
export function printable(config: ResolvedConfig): Record<string, unknown> {
  const { file, mode, baseDir, use, plugins } = config
  const core = Object.keys(configSchema.properties).map((name) => [name, valueAt(config, [name])])
  const all = { ...Object.fromEntries(core), plugins }
  const options = redact(all, markedInConfig(all, config.definitions, 'x-secret')) as Tree
  return { file, mode, baseDir, ...options, use }
}

/**
 * Returns the layers and the list of options from which a config was resolved. `originOf` looks them up by object
 * identity, so this throws for a copy of the config.
 */
function requireOrigin(config: ResolvedConfig) {
  const origin = originOf(config)
  if (origin === undefined) {
    throw new ConcordError(
      'INVALID_ARGUMENT',
      'expected what loadConfig or resolveConfig returned, found another object',
    )
  }
  return origin
}

/** Whether the option is a map with keys of the user's choice, and `wanted` is a path inside it. */
const isInMap = ({ path, schema }: Option, wanted: string) =>
  typeof schema.additionalProperties === 'object' && wanted.startsWith(`${path}.`)

function unknownPath(path: string, options: readonly Option[]): ConcordError {
  const paths = options.map((option) => option.path)
  const inside = paths.filter((optionPath) => optionPath.startsWith(`${path}.`))
  // If no whole path is similar, compare with the last part of each path. So `fsync` leads to `storage.fsync`.
  const byName = new Map(
    paths.map((optionPath) => [optionPath.slice(optionPath.lastIndexOf('.') + 1), optionPath]),
  )
  const near = closestTo(path, paths) ?? byName.get(closestTo(path, byName.keys()) ?? '')
  const hint =
    inside.length > 0
      ? ` It is a section: ${inside.join(', ')}.`
      : near === undefined
        ? ''
        : ` Did you mean "${near}"?`
  return new ConcordError('INVALID_ARGUMENT', `no option "${path}".${hint}`, { details: { path } })
}
