/** Options in the config under `plugins.compression`. */
import { invalidArgument, optionsSchema, type Compression } from '../../engine/plugin.ts'
import { ALGORITHMS, type Method } from './algorithms.ts'

export interface CompressionOptions {
  /**
   * The algorithm with which values are compressed. The default is `zstd`.
   */
  readonly algorithm?: Compression | undefined
  /**
   * The compression level. Higher levels are slower, and usually compress better. zstd accepts 1 to 22 (default 3),
   * gzip and zlib accept 0 to 9 (default 6), and brotli accepts 0 to 11 (default 4).
   */
  readonly level?: number | undefined
  /** A value is compressed only if it has at least this many bytes once it is encoded for storage. Default 1024. */
  readonly threshold?: number | undefined
}

/** The options as `setup` receives them. */
export interface GivenOptions {
  readonly algorithm?: Compression | undefined
  readonly level?: number | undefined
  readonly threshold: number
}

/** The options of the plugin `compression`, with all defaults filled in. */
export interface CompressionConfig extends Method {
  /** A value is compressed only if it has at least this many bytes once it is encoded for storage. */
  readonly threshold: number
}

const MAX_VALUE_BYTES = 16_777_216

/** The range of levels of one algorithm. Without `algorithm` it is zstd. */
const levelsOf = (algorithm: Compression) => {
  const [minimum, maximum] = ALGORITHMS[algorithm].levels
  return {
    if: {
      // A level of another type is reported once, by the option itself.
      properties: { algorithm: { const: algorithm }, level: { type: 'integer' } },
      ...(algorithm !== 'zstd' && { required: ['algorithm'] }),
    },
    // oxlint-disable-next-line unicorn/no-thenable
    then: { properties: { level: { type: 'number', minimum, maximum, 'x-unit': `with ${algorithm}` } } },
  }
}

export const options = optionsSchema<CompressionOptions, GivenOptions>({
  title: 'CompressionOptions',
  type: 'object',
  description: 'Stores values compressed.',
  additionalProperties: false,
  properties: {
    algorithm: {
      type: 'string',
      enum: ['zstd', 'gzip', 'zlib', 'brotli'],
      description: 'The algorithm with which values are compressed. The default is `zstd`.',
      'x-env': 'CONCORD_COMPRESSION_ALGORITHM',
    },
    level: {
      type: 'integer',
      description:
        'The compression level. Higher levels are slower, and usually compress better. zstd accepts 1 to 22 (default 3), gzip and zlib accept 0 to 9 (default 6), and brotli accepts 0 to 11 (default 4).',
      'x-env': 'CONCORD_COMPRESSION_LEVEL',
    },
    threshold: {
      type: 'integer',
      description:
        'A value is compressed only if it has at least this many bytes once it is encoded for storage.',
      minimum: 0,
      maximum: MAX_VALUE_BYTES,
      default: 1024,
      'x-unit': 'bytes',
      'x-env': 'CONCORD_COMPRESSION_THRESHOLD',
    },
  },
  allOf: (['zstd', 'gzip', 'zlib', 'brotli'] as const).map(levelsOf),
})

/** @throws `CONFIG_INVALID` - the algorithm is not available, or the level is out of its range. */
export function resolve({ algorithm, level, threshold }: GivenOptions): CompressionConfig {
  const method = methodOf('CONFIG_INVALID', 'plugins.compression.', { algorithm, level })
  return Object.freeze({ ...method, threshold })
}

/**
 * The algorithm and the level, with defaults for missing ones.
 *
 * @param at prefix for the option names in errors.
 */
export function methodOf(
  code: 'CONFIG_INVALID' | 'INVALID_OPTION',
  at: string,
  settings: { readonly algorithm?: Compression | undefined; readonly level?: number | undefined },
): Method {
  const algorithm = settings.algorithm ?? 'zstd'
  if (!Object.hasOwn(ALGORITHMS, algorithm)) {
    const all = Object.keys(ALGORITHMS).join(', ')
    throw invalidArgument(`${at}algorithm`, algorithm, `one of ${all}`, { code, details: null })
  }
  const [min, max, defaultLevel] = ALGORITHMS[algorithm].levels
  const { level = defaultLevel } = settings
  if (!Number.isInteger(level) || level < min || level > max) {
    const expected = `a whole number from ${min} to ${max} for ${algorithm}`
    throw invalidArgument(`${at}level`, level, expected, { code, details: null })
  }
  return { algorithm, level }
}
