/**
 * Keeps a mistake in one node's config from exposing a cluster that has access tokens. A node without the plugin `auth`
 * checks no tokens, so it would serve the protected data to anyone.
 *
 * - If the config omits the plugin, the node refuses all calls. It still votes and applies the log.
 * - If the config turns the plugin off explicitly, the node serves its callers, and `status().unsafe` says so.
 */
import { ConcordError } from '../../core/errors.ts'
import { pluginSpace } from '../../core/machine/index.ts'
import { postgresIn } from '../config/index.ts'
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
    const { tokenPlugin, plugins } = config
    const isOmitted = tokenPlugin !== undefined && plugins[tokenPlugin] === undefined
    const hasOtherNodes = config.cluster !== undefined || postgresIn(config) !== undefined
    this.needsCatchUp = isOmitted && hasOtherNodes
    this.#parts = parts
    this.#omittedPlugin = isOmitted ? tokenPlugin : undefined
  }

  /** Returns the error with which to refuse a call, by the state that is applied so far. Logs the first refusal. */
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
    return (pluginSpace(this.#parts.replicatedLog.machine, plugin)?.count ?? 0) > 0
  }
}
