/** The first step of `open`, which takes its argument before the code of a node is loaded. */
import { ConcordError } from '../../core/errors.ts'
import type { BuiltinPlugins } from '../../engine/plugin.ts'
import {
  type Config,
  type ResolvedConfig,
  checkMayStart,
  loadConfig,
  resolveConfig,
} from '../config/index.ts'
import { unreadVariables } from '../config/load/vital-variables.ts'
import { unnamedDirectory } from '../config/validate/checks.ts'
import type { Refusal } from '../config/validate/findings.ts'
import { isProduction } from '../config/validate/modes.ts'
import { systemPorts } from '../system/system-ports.ts'
import { checkTimers } from './fake-timers.ts'

interface OpenContext {
  readonly builtins: BuiltinPlugins
}

/** The config that `open` (see runtime/index.ts) runs with, given its argument and the plugins that a config may name. */
export async function configToOpen(
  config: Config | undefined,
  context: OpenContext,
): Promise<ResolvedConfig> {
  if (config?.env !== undefined) throw envOfNoMode()
  const resolved = config === undefined ? await loadConfig(context) : await resolveConfig(config, context)
  // Checked here as well as in the node, because with `shared` this process may run the node only much later.
  const ofObject = config === undefined ? [] : refusalsOfObject(resolved)
  checkMayStart({ file: resolved.file, refusals: [...resolved.refusals, ...ofObject] })
  const { storage, cluster, thread } = resolved
  await checkTimers(systemPorts.clock, storage !== 'memory' || cluster !== undefined || thread)
  return resolved
}

/** An object takes no options from the environment. But the environment can show that the object lacks one. */
function refusalsOfObject(config: ResolvedConfig): Refusal[] {
  const advice = (path: string): string =>
    `is set, but open({ … }) reads no variables. Set ${path} in that object, or unset the variable`
  // An object is resolved without a mode, so the rules for production have not been applied to it.
  const mode = process.env['NODE_ENV']
  const idleSections = isProduction(mode) ? [] : config.idleSections
  return [
    ...unreadVariables(process.env, { ...config, idleSections }, advice),
    ...unnamedDirectory(config, config.sources, mode),
  ]
}

/** The environment is ignored for a config that is passed to `open`, so no section of `env` could ever apply. */
function envOfNoMode(): ConcordError {
  const message =
    'expected no env in what open() is given, since NODE_ENV and CONCORD_* do not count there; found one. Give the config that is meant, or leave env to a file and call open()'
  return new ConcordError('CONFIG_INVALID', `env: ${message}`, {
    details: { problems: [{ path: 'env', message }] },
  })
}
