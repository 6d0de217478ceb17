/**
 * How a config reaches the node's thread. Code cannot be sent to a thread, so that one resolves the config again: it loads
 * the same file, or gets a copy of the object that `open` was given.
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
  /** Serialized, because a message would turn a `Buffer` into a `Uint8Array`. */
  readonly object: Uint8Array
  readonly baseDir: string
  /** Set if the password is a function: how long to wait for its answer. */
  readonly passwordLimitMs: number | undefined
}

interface FileSource extends Pick<ResolvedConfig, 'file' | 'mode'> {
  readonly cwd: string
  readonly env: Environment
  /** What the file has resulted in on the application's thread. */
  readonly expected: ConfigDigests
}

const passwordFunctions = new WeakMap<ConfigSource, PasswordFunction>()

/** The function that was left out of a result of `sourceOf`. */
export const passwordFunctionOf = (source: ConfigSource): PasswordFunction | undefined =>
  passwordFunctions.get(source)

/**
 * @param given the argument of `open`, from which `config` was resolved.
 * @throws `CONFIG_INVALID` - with every field that cannot be copied to a thread.
 */
export function sourceOf(config: ResolvedConfig, given: Config | undefined): ConfigSource {
  const { file, mode, baseDir } = config
  if (given === undefined)
    return { file, mode, cwd: process.cwd(), env: { ...process.env }, expected: comparable(config) }
  const data = withoutPasswordFunction(given)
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

/** @throws the errors of loading a config. `CONFIG_INVALID` - the file has resulted in other values this time. */
export async function configFrom(source: ConfigSource, builtins: BuiltinPlugins): Promise<ResolvedConfig> {
  if ('object' in source) {
    const { object, baseDir, passwordLimitMs } = source
    const data = deserialize(object) as Config
    const given =
      passwordLimitMs === undefined ? data : withPassword(data, () => requestPassword(passwordLimitMs))
    return resolveConfig(given, { baseDir, builtins })
  }
  const { expected, ...options } = source
  const config = await loadConfig({ ...options, builtins })
  const message =
    "with thread: true the node's thread loads this file again, and has found another value. Take what is random, or known only to the main thread, from process.env"
  const problems = differences(expected, comparable(config)).map((path) => ({ path, message }))
  if (problems.length > 0) throw invalid(config.file ?? 'config', problems)
  return config
}

const comparable = (config: ResolvedConfig): ConfigDigests => ({
  ...digestsOf(config),
  'storage.dir': filesIn(config)?.dir ?? '',
  shared: String(config.shared),
})

const IN_FILE = 'move the config to concord.config.ts, which that thread loads itself, and call open()'

function problemsIn(value: unknown, path: string): Problem[] {
  const refuse = (found: string, advice: string): Problem[] => [
    {
      path,
      message: `found ${found}, which cannot be passed to the node's thread (thread: true): ${advice}`,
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
