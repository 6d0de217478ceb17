/**
 * Runs a plugin's subcommand (a "verb") that decides by itself whether it needs a node.
 *
 * Normally the command line connects to a running node, and calls the verb's `run`. That does not suit every verb. For
 * example, the restore of a backup must also work while the node is stopped. Such a verb defines `runStandalone`. This
 * file calls that function with an object through which the verb can ask for confirmation, connect to the node, start
 * the node in this process, lock a directory, or run a child program. This file also closes whatever the verb has
 * opened in these ways.
 */
import { ConcordError } from '../../core/errors.ts'
import type { ConnectedNode, StandaloneCommandCall } from '../../engine/plugin.ts'
import { DISCONNECT } from '../../engine/calls/store/internal.ts'
import type { RemoteStore } from '../client/remote-store.ts'
import { systemPorts } from '../system/system-ports.ts'
import { VerbCommand } from './child/verb-command.ts'
import type { Cli } from './cli.ts'
import { announceChange, confirmChange } from './confirm.ts'
import { connectNode } from './connection.ts'
import { localNode } from './load-config.ts'
import type { VerbWithCode } from './plugin-verbs.ts'
import type { Parsed } from './watch/watch.ts'

/** The steps that a standalone verb shares with ordinary verbs. The caller supplies them. */
interface Steps {
  /**
   * Asks for confirmation if the verb replaces or deletes data in bulk, and the store is only a guess because the
   * config did not load. Rejects unless a person at the terminal accepts the guess.
   */
  readonly guardStore: () => Promise<void>
  /** Whether the verb's connection needs the methods of plugins. */
  readonly hasMethods: boolean
  /** Calls the verb's `run` on the node. */
  readonly runOn: (node: RemoteStore, input: Parsed) => Promise<unknown>
  /** Prints the verb's result, and returns the exit code. */
  readonly print: (result: unknown) => Promise<number>
}

/**
 * Runs the verb and prints its result. Only then closes the connection, the locks and the node that the verb has
 * opened.
 *
 * @param parsed the verb's arguments and options.
 * @param behind the child program and its arguments, which the user wrote after `--`.
 * @returns the exit code from `print`. If that is 0 and the verb has run a child program, the program's exit code.
 */
export async function runStandalone(
  cli: Cli,
  verb: VerbWithCode,
  parsed: Parsed,
  behind: readonly string[] | undefined,
  { guardStore, hasMethods, runOn, print }: Steps,
): Promise<number> {
  const ended = new AbortController()
  const command = verb.takesCommand === true ? new VerbCommand(cli, behind, () => ended.abort()) : undefined
  const opened: { close(): Promise<void> }[] = []
  let connecting: Promise<ConnectedNode> | undefined
  const connect = (): Promise<ConnectedNode> =>
    (connecting ??= guardStore()
      .then(() => connectNode(cli, verb.plugin, hasMethods))
      .then((store) => {
        opened.push({ close: () => store[DISCONNECT]() })
        return { store, run: (input) => runOn(store, input) }
      }))
  const call: StandaloneCommandCall = {
    ...parsed,
    signal: ended.signal,
    clock: systemPorts.clock,
    hint: (text) => cli.hint(text),
    async confirm({ target, isForced = false } = {}) {
      // With a `target`, such as a directory of backups, the verb changes that target and not the store. It then does
      // not matter whether the store is a guess.
      if (target === undefined) await guardStore()
      // With `isForced`, tell the user what will change, but do not ask.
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
    // If a signal came before the child program was started, return the exit code for that signal instead of the error.
    if (command?.isInterrupted === true) return command.exitCode
    throw error
  } finally {
    await command?.close()
    ended.abort()
    for (const resource of opened) await resource.close()
  }
}

/** Returns true if the error says that no node of the store was reached on this machine. Rethrows any other error. */
function isStopped(error: unknown): true {
  // `CANNOT_CONNECT` has several causes. Only these two set `details.exists`, whether to true or to false:
  // - No node was reached through the data directory.
  // - The store is in PostgreSQL, and no local process has it open.
  if (ConcordError.is(error) && error.code === 'CANNOT_CONNECT' && error.details?.['exists'] !== undefined)
    return true
  throw error
}
