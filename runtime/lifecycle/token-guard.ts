/**
 * Keeps a mistake in one node's config from exposing a cluster that has access tokens. A node without the plugin `auth`
 * checks no tokens, so it would serve the protected data to anyone.
 *
 * - If the config omits the plugin, the node refuses all calls. It still votes and applies the log.
 * - If the config turns the plugin off explicitly, the node serves its callers, and `status().unsafe` says so.
 *
 * A member that restarts without a leader may be unable to apply the end of its log, and the first token may be there.
 * So the member searches its log at the start (`replaysTokens`), and refuses calls from the first moment.
 */
import { openStored } from '../../core/codec/index.ts'
import { ConcordError } from '../../core/errors.ts'
import { commandsIn } from '../../core/machine/commands/decode.ts'
import { type Machine, decodeCommands, pluginSpace, restoreIn } from '../../core/machine/index.ts'
import { isPlan } from '../../core/machine/restore/restore-plan.ts'
import type { Recovery, RecoveryPorts } from '../../engine/node/recovery.ts'
import { visitCommands } from '../../engine/node/unloaded-entries.ts'
import { type ResolvedConfig, postgresIn } from '../config/index.ts'
import type { NodeParts } from './embedded-node.ts'

type GuardParts = Pick<NodeParts, 'config' | 'nodeLog' | 'replicatedLog'>

export class TokenGuard {
  /**
   * True if `refusal` can be trusted only after the node has caught up with the log, because another node may have
   * created the first token.
   */
  readonly needsCatchUp: boolean
  readonly #parts: GuardParts
  /** The name of the plugin that holds the tokens, if the config turns it neither on nor off. */
  readonly #omittedPlugin: string | undefined
  #hasLoggedRefusal = false

  constructor(parts: GuardParts) {
    const { config } = parts
    const hasOtherNodes = config.cluster !== undefined || postgresIn(config) !== undefined
    this.#parts = parts
    this.#omittedPlugin = omittedTokenPlugin(config)
    this.needsCatchUp = this.#omittedPlugin !== undefined && hasOtherNodes
  }

  /** Returns the error with which to refuse a call, by what the node knows so far. Logs the first refusal. */
  readonly refusal = (): ConcordError | undefined => {
    const plugin = this.#omittedPlugin
    if (plugin === undefined || !this.#hasTokens(plugin)) return undefined
    const message = `this cluster has tokens, but plugins.${plugin} is not on here, so this node refuses its clients: turn it on, or set plugins: { ${plugin}: false } to serve clients without tokens`
    if (!this.#hasLoggedRefusal) this.#parts.nodeLog.log.error(message)
    this.#hasLoggedRefusal = true
    return new ConcordError('UNSUPPORTED', message)
  }

  /** Returns the lines for `status().unsafe`. */
  warnings(): string[] {
    const { plugins, tokenPlugin } = this.#parts.config
    if (tokenPlugin === undefined || plugins[tokenPlugin] !== false || !this.#hasTokens(tokenPlugin))
      return []
    return [`plugins.${tokenPlugin}: false: this cluster has tokens, but clients of this node need none`]
  }

  #hasTokens(plugin: string): boolean {
    const { machine, replay } = this.#parts.replicatedLog
    return hasKeys(machine, plugin) || replay?.hasPendingTokens === true
  }
}

const omittedTokenPlugin = ({ tokenPlugin, plugins }: ResolvedConfig): string | undefined =>
  tokenPlugin !== undefined && plugins[tokenPlugin] === undefined ? tokenPlugin : undefined

const hasKeys = (machine: Machine, plugin: string): boolean => (pluginSpace(machine, plugin)?.count ?? 0) > 0

/**
 * Finds out whether the log after the snapshot stores tokens that the snapshot lacks. Only a member whose config
 * omits the plugin needs to know, so any other node gets false.
 */
export async function replaysTokens(
  config: ResolvedConfig,
  { machine, snapshot, entries }: Recovery,
  ports: Pick<RecoveryPorts, 'log' | 'clock'>,
): Promise<boolean> {
  const plugin = omittedTokenPlugin(config)
  if (plugin === undefined || config.cluster === undefined || hasKeys(machine, plugin)) return false
  const spaceId = machine.spaceIds.get(plugin)
  let hasTokens = false
  await visitCommands(entries, snapshot.index, ports, ({ data }) => {
    hasTokens ||= fillsSpace(data, plugin, spaceId)
  })
  return hasTokens
}

/**
 * Whether a log entry puts keys into a plugin's space. Creating the space counts, because the first write follows it.
 *
 * @param spaceId the id of the space, if it exists already.
 */
function fillsSpace(data: Uint8Array, plugin: string, spaceId: number | undefined): boolean {
  try {
    const restore = restoreIn(data)
    const plan = restore && openStored(restore.body)
    if (isPlan(plan) && Object.hasOwn(plan.spaces, plugin)) return true
    if (spaceId === undefined) return commandsIn(data, 'space').some(({ name }) => name === plugin)
    return decodeCommands(data).some(({ header }) => header.space === spaceId)
  } catch {
    // A damaged entry is reported when it is applied.
    return false
  }
}
