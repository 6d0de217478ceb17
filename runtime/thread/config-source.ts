/**
 * Gets the config to the node's thread. With `thread: true`, the node runs on a worker thread instead of the
 * application's thread. The config that the application's thread has resolved cannot simply be sent there, because it
 * contains code, such as plugins, and a message between threads can carry only data.
 *
 * So the application's thread sends a `ConfigSource` (`sourceOf`), from which the node's thread resolves the config
 * again (`configFrom`). There are two kinds:
 *
 * - If `open` was given an object, the source holds a copy of it. An object that contains code is refused. The
 *   exception is a function that supplies the PostgreSQL password. It stays on the application's thread, and the node's
 *   thread calls it by sending a message.
 * - Otherwise the node's thread loads the same config file. A file is a program, and could give other values the second
 *   time, for example by calling `Math.random()`. So the source includes hashes of the first result, for comparison.
 */
import { isDate, isRegExp, isUint8Array } from 'node:util/types'
import { deserialize, serialize } from 'node:v8'
import type { BuiltinPlugins } from '../../engine/plugin.ts'
import { type ConfigDigests, differences, digestsOf } from '../config/digests.ts'
import {
  type Config,
  type Environment,
  type ResolvedConfig,
  filesIn,
  loadConfig,
  postgresIn,
  resolveConfig,
} from '../config/index.ts'
import { isPlainObject } from '../config/load/layers.ts'
import {
  type PasswordFunction,
  passwordFunctionIn,
  withPassword,
  withoutPasswordFunction,
} from '../config/password.ts'
import { type Problem, invalid } from '../config/validate/problems.ts'
import { requestPassword } from './password-requests.ts'

export type ConfigSource = ObjectSource | FileSource

interface ObjectSource {
  /** The config object, serialized with `node:v8`. Without that, a `Buffer` in it would arrive as a `Uint8Array`. */
  readonly object: Uint8Array
  /** The directory against which relative paths in the config are resolved. */
  readonly baseDir: string
  /** Set if the password is a function: how long to wait for its answer. */
  readonly passwordLimitMs: number | undefined
}

/** What is needed to load the config in the same way again. `mode` selects a section of the config's `env`. */
interface FileSource extends Pick<ResolvedConfig, 'file' | 'mode'> {
  readonly cwd: string
  readonly env: Environment
  /** Hashes of the sections of the config, as the application's thread has loaded it. See `comparable`. */
  readonly expected: ConfigDigests
}

/** The password function of each source. It is kept outside the source, so that the source can be sent to a thread. */
const passwordFunctions = new WeakMap<ConfigSource, PasswordFunction>()

/** Returns the password function that `sourceOf` has left out of this source, if there was one. */
export const passwordFunctionOf = (source: ConfigSource): PasswordFunction | undefined =>
  passwordFunctions.get(source)

/**
 * Runs on the application's thread, and builds what it sends to the node's thread.
 *
 * @param rawConfig the argument of `open`, from which `config` was resolved. Undefined if `open` has loaded the config.
 * @throws `CONFIG_INVALID` - with every field that cannot be copied to a thread.
 */
export function sourceOf(config: ResolvedConfig, rawConfig: Config | undefined): ConfigSource {
  const { file, mode, baseDir } = config
  if (rawConfig === undefined)
    return { file, mode, cwd: process.cwd(), env: { ...process.env }, expected: comparable(config) }
  const data = withoutPasswordFunction(rawConfig)
  const problems = problemsIn(data, '')
  if (problems.length > 0) throw invalid('config', problems)
  const password = passwordFunctionIn(config)
  const source = {
    object: serialize(data),
    baseDir,
    passwordLimitMs: password && postgresIn(config)!.timeoutMs,
  }
  if (password !== undefined) passwordFunctions.set(source, password)
  return source
}

/**
 * Runs on the node's thread, and resolves the config from its source. `builtins` are the plugins that come with
 * Concord.
 *
 * @throws the errors of loading a config. `CONFIG_INVALID` - the file has resulted in other values this time.
 */
export async function configFrom(source: ConfigSource, builtins: BuiltinPlugins): Promise<ResolvedConfig> {
  if ('object' in source) {
    const { object, baseDir, passwordLimitMs } = source
    const data = deserialize(object) as Config
    const rawConfig =
      passwordLimitMs === undefined ? data : withPassword(data, () => requestPassword(passwordLimitMs))
    return resolveConfig(rawConfig, { baseDir, builtins })
  }
  const { expected, ...options } = source
  const config = await loadConfig({ ...options, builtins })
  const message =
    "with thread: true the node's thread loads this file again, and has found another value. Take what is random, or known only to the main thread, from process.env"
  const problems = differences(expected, comparable(config)).map((path) => ({ path, message }))
  if (problems.length > 0) throw invalid(config.file ?? 'config', problems)
  return config
}

/**
 * Returns the parts of the config that must be equal on both threads.
 *
 * `digestsOf` hashes the sections of the config. It is meant for comparing processes, so it omits settings that may
 * differ between them, such as `log`. The two threads must agree on two of the omitted settings, the data directory and
 * `shared`, so these are added here as plain text.
 */
const comparable = (config: ResolvedConfig): ConfigDigests => ({
  ...digestsOf(config),
  'storage.dir': filesIn(config)?.dir ?? '',
  shared: String(config.shared),
})

const IN_FILE = 'move the config to concord.config.ts, which that thread loads itself, and call open()'

/**
 * Searches a config object for values that cannot be copied to a thread, and returns a problem with advice for each.
 * `path` says where `value` is in the config, for example `log.logger` or `use[0]`.
 */
function problemsIn(value: unknown, path: string): Problem[] {
  const refuse = (description: string, advice: string): Problem[] => [
    {
      path,
      message: `found ${description}, which cannot be passed to the node's thread (thread: true): ${advice}`,
    },
  ]
  if (/^use\[\d+\]$/.test(path) && typeof value === 'object' && value !== null)
    return refuse('a plugin', `name its package or file instead, as in use: ['./plugin.js']; or ${IN_FILE}`)
  if (path === 'log.logger' && value !== undefined)
    return refuse('a logger', `set log.level and log.format instead; or ${IN_FILE}`)
  if (Array.isArray(value)) return value.flatMap((item, at) => problemsIn(item, `${path}[${at}]`))
  if (isPlainObject(value)) {
    const prefix = path === '' ? '' : `${path}.`
    return Object.entries(value).flatMap(([name, field]) => problemsIn(field, prefix + name))
  }
  if (typeof value === 'function' || typeof value === 'symbol') return refuse(`a ${typeof value}`, IN_FILE)
  if (typeof value !== 'object' || value === null) return []
  const isCopied = isUint8Array(value) || isDate(value) || isRegExp(value)
  return isCopied ? [] : refuse(`an instance of ${value.constructor?.name || 'a class'}`, IN_FILE)
}
