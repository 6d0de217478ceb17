/** Runs a verb of a plugin that decides by itself whether it needs the node: `PluginCommand.runStandalone`. */
import { ConcordError } from '../../core/errors.ts'
import type { ConnectedNode, StandaloneCommandCall } from '../../core/plugin.ts'
import type { RemoteStore } from '../client/remote-store.ts'
import { systemPorts } from '../open/system-ports.ts'
import type { Cli } from './cli.ts'
import { connectNode, localNode } from './connection.ts'
import type { VerbWithCode } from './plugin-verbs.ts'
import type { Parsed } from './watch/watch.ts'

interface Steps {
  /** Calls the verb's `run` on the node. */
  readonly runOn: (node: RemoteStore, given: Parsed) => Promise<unknown>
  /** Returns the exit code. */
  readonly print: (result: unknown) => Promise<number>
}

/** Closes the connection, and a node that was started, after the result is printed. Returns the exit code. */
export async function runStandalone(
  cli: Cli,
  verb: VerbWithCode,
  parsed: Parsed,
  { runOn, print }: Steps,
): Promise<number> {
  const ended = new AbortController()
  const opened: { close(): Promise<void> }[] = []
  let connecting: Promise<ConnectedNode> | undefined
  const connect = (): Promise<ConnectedNode> =>
    (connecting ??= connectNode(cli).then((store) => {
      opened.push(store)
      return { store, run: (given) => runOn(store, given) }
    }))
  const call: StandaloneCommandCall = {
    ...parsed,
    signal: ended.signal,
    clock: systemPorts.clock,
    hint: (text) => cli.hint(text),
    confirm: async () => (verb.confirm === undefined ? undefined : cli.confirm(verb.confirm)),
    local: () => localNode(cli, verb.plugin),
    connect,
    isStopped: () => connect().then(() => false, isStopped),
    async start({ isDryRun = false } = {}) {
      const { startAlone } = await import('./offline/start-alone.ts')
      const started = await startAlone(cli, verb.plugin, isDryRun)
      opened.push(started)
      return started
    },
  }
  try {
    return await print(await verb.runStandalone!(call))
  } finally {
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
