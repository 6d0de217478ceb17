/** `open({ thread: true })`, with or without `shared`. */
import type { BuiltinPlugins } from '../../engine/plugin.ts'
import type { Config, ResolvedConfig } from '../config/index.ts'
import { type StartAct, checkAct } from '../lifecycle/accept-loss.ts'
import { outside } from '../system/system-ports.ts'
import type { Shared } from '../shared-node/handle.ts'
import { Handles, openRegistered } from '../shared-node/open-shared.ts'
import { ThreadAccess } from './thread-access.ts'
import { ThreadParticipant } from './thread-participant.ts'

/** @param rawConfig the argument of `open`, from which `config` was resolved. */
export function openOnThread(
  config: ResolvedConfig,
  rawConfig: Config | undefined,
  act: StartAct,
  builtins: BuiltinPlugins,
): Promise<Shared> {
  checkAct(act)
  if (config.shared)
    return openRegistered(config, rawConfig, builtins, () => new ThreadParticipant(config, rawConfig, act))
  return outside(() => new Handles(new ThreadAccess(config, rawConfig, act), builtins)).open(
    config,
    rawConfig,
  )
}
