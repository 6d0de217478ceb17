/**
 * `open({ shared: true })`. A process takes part once for each directory, however often it opens that: hot reloads would
 * otherwise use up the node's connections.
 */
import { VERSION } from '../../core/base/version.ts'
import type { BuiltinPlugins } from '../../core/plugin.ts'
import { remoteMethods } from '../client/remote-methods.ts'
import type { ResolvedConfig } from '../config/index.ts'
import { type StartAct, checkAct } from '../open/accept-loss.ts'
import { outside, systemPorts } from '../open/system-ports.ts'
import { type Shared, SharedHandle } from './handle.ts'
import { Participant, type ParticipantOptions, directoryOf } from './participant.ts'

/** The open directories by their paths. On `globalThis`, because bundlers and hot reloads load this module several times. */
const REGISTRY = Symbol.for(`concord-kv.shared@${VERSION}`)

export function openShared(config: ResolvedConfig, act: StartAct, builtins: BuiltinPlugins): Promise<Shared> {
  checkAct(act)
  const registry = ((globalThis as { [REGISTRY]?: Map<string, SharedDirectory> })[REGISTRY] ??= new Map())
  const dir = directoryOf(config)
  const directory =
    registry.get(dir) ??
    outside(() => new SharedDirectory(config, { ...systemPorts, act }, builtins, () => registry.delete(dir)))
  registry.set(dir, directory)
  return directory.open(config)
}

/** Counts the handles of a participant. All are made by the copy of the module that opened the directory first. */
export class SharedDirectory {
  readonly #participant: Participant
  readonly #builtins: BuiltinPlugins
  readonly #onUnused: () => void
  readonly #joined: Promise<void>
  /** Calls in progress of handles that are closing. */
  readonly #finishing = new Set<Promise<void>>()
  #handles = 0

  /** @param onUnused called when the last handle begins to close; `open` must not be called afterwards. */
  constructor(
    config: ResolvedConfig,
    options: ParticipantOptions,
    builtins: BuiltinPlugins,
    onUnused: () => void,
  ) {
    this.#participant = new Participant(config, options)
    this.#builtins = builtins
    this.#onUnused = onUnused
    this.#joined = this.#participant.join()
  }

  async open(config: ResolvedConfig): Promise<Shared> {
    const access = this.#participant
    this.#handles++
    try {
      await this.#joined
      access.reconfigure(config)
      const methods = remoteMethods(() => access.hello, {
        ...systemPorts,
        builtins: this.#builtins,
        use: Object.values(config.definitions).filter(({ name }) => config.use.includes(name)),
        createLog: async () => access.log,
      })
      const { shutdownMs } = config
      return new SharedHandle({ access, methods, shutdownMs, release: (finished) => this.#release(finished) })
    } catch (error) {
      await this.#release(Promise.resolve())
      throw error
    }
  }

  async #release(finished: Promise<void>): Promise<void> {
    if (--this.#handles > 0) {
      this.#finishing.add(finished)
      await finished
      this.#finishing.delete(finished)
      return
    }
    this.#onUnused()
    this.#participant.withdraw()
    await Promise.all([finished, ...this.#finishing])
    await this.#participant.close()
  }
}
