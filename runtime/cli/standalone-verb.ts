/** Runs a verb of a plugin that decides by itself whether it needs the node: `PluginCommand.runStandalone`. */
import { ConcordError } from '../../core/errors.ts'
import type { ConnectedNode, StandaloneCommandCall } from '../../engine/plugin.ts'
import { DISCONNECT } from '../../engine/calls/internal.ts'
import type { RemoteStore } from '../client/remote-store.ts'
import { systemPorts } from '../system/system-ports.ts'
import { VerbCommand } from './child/verb-command.ts'
import type { Cli } from './cli.ts'
import { announceChange, confirmChange } from './confirm.ts'
import { connectNode, localNode } from './connection.ts'
import type { VerbWithCode } from './plugin-verbs.ts'
import type { Parsed } from './watch/watch.ts'

interface Steps {
  /** Rejects if the verb may not use the selected store. */
  readonly guardStore: () => Promise<void>
  /** Calls the verb's `run` on the node. */
  readonly runOn: (node: RemoteStore, given: Parsed) => Promise<unknown>
  /** Returns the exit code. */
  readonly print: (result: unknown) => Promise<number>
}

/**
 * Closes the connection, and a node that was started, after the result is printed.
 *
 * @param behind the command after `--`.
 * @returns the exit code.
 */
export async function runStandalone(
  cli: Cli,
  verb: VerbWithCode,
  parsed: Parsed,
  behind: readonly string[] | undefined,
  { guardStore, runOn, print }: Steps,
): Promise<number> {
  const ended = new AbortController()
  const command = verb.takesCommand === true ? new VerbCommand(cli, behind, () => ended.abort()) : undefined
  const opened: { close(): Promise<void> }[] = []
  let connecting: Promise<ConnectedNode> | undefined
  const connect = (): Promise<ConnectedNode> =>
    (connecting ??= guardStore()
      .then(() => connectNode(cli, verb.plugin))
      .then((store) => {
        opened.push({ close: () => store[DISCONNECT]() })
        return { store, run: (given) => runOn(store, given) }
      }))
  const call: StandaloneCommandCall = {
    ...parsed,
    signal: ended.signal,
    clock: systemPorts.clock,
    hint: (text) => cli.hint(text),
    async confirm({ target, isForced = false } = {}) {
      if (target === undefined) await guardStore()
      if (isForced) await announceChange(cli, target)
      else if (verb.confirm !== undefined) await confirmChange(cli, verb.confirm, target)
    },
    local: () => localNode(cli, verb.plugin),
    connect,
    isStopped: () => connect().then(() => false, isStopped),
    async lockDirectory(dir) {
      const { PLUGIN_LOCK, lockDirectory } = await import('../lifecycle/node-files.ts')
      const lock = await lockDirectory(dir, PLUGIN_LOCK)
      opened.push({ close: () => lock.release() })
      return { id: lock.id }
    },
    async start({ isDryRun = false } = {}) {
      const { startAlone } = await import('./offline/start-alone.ts')
      const started = await startAlone(cli, verb.plugin, isDryRun)
      opened.push(started)
      return started
    },
    async runCommand(options) {
      if (command !== undefined) return command.run(options)
      throw new ConcordError('INVALID_ARGUMENT', `runCommand: the verb "${verb.name}" lacks takesCommand`)
    },
  }
  try {
    return (await print(await verb.runStandalone!(call))) || (command?.exitCode ?? 0)
  } catch (error) {
    if (command?.isInterrupted === true) return command.exitCode
    throw error
  } finally {
    await command?.close()
    ended.abort()
    for (const one of opened) await one.close()
  }
}

/** Throws all other reasons why the node cannot be reached. */
function isStopped(error: unknown): true {
  // Only the error about a data directory without a node says whether the directory exists.
  if (ConcordError.is(error) && error.code === 'CANNOT_CONNECT' && error.details?.['exists'] !== undefined)
    return true
  throw error
}
