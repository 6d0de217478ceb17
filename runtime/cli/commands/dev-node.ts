/**
 * The program that each node of `concord dev` runs. That command (dev.ts) starts a cluster on one machine, so that a
 * developer can try out failures. Each node has a process of its own, so that it can be killed or paused alone.
 *
 * The process of the command is the parent. It forks this file and controls it with messages over the IPC channel. The
 * first message, `start`, has the node's settings. The node reports back with messages of its own, from which the
 * parent builds its display. If the channel closes, the parent is gone, and this process exits at once.
 *
 * Nodes do not connect to each other directly. They connect through TCP proxies in the parent, so that the parent can
 * cut a node off from the others.
 */
import { readSync } from 'node:fs'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { builtins } from '../../../plugins/index.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { type ResolvedConfig, textOfRefusal, withOperatorLog } from '../../config/index.ts'
import { configOf } from '../../dev/config.ts'
import { type DevNode, type Facts, type FromNode, PAUSE_FD, type ToNode } from '../../dev/messages.ts'
import { openTcp, type OpenTransport } from '../../lifecycle/node-peers.ts'
import type { OpenNode } from '../../lifecycle/embedded-node.ts'
import { nodeExitCodeOf, sentenceOf } from '../failure.ts'

/** The time between two reports of the node's state to the parent. */
const FACTS_MS = 200

/** Resolves when the node is open. The messages `stop` and `transfer` may arrive earlier, and then wait for it. */
const opening = Promise.withResolvers<OpenNode>()

process.on('disconnect', () => process.exit())
// The channel may have closed while this file was loaded.
if (!process.connected) process.exit()
process.on('message', (message: ToNode) => void handle(message))
// A terminal sends these signals to the parent too. Ignore them here, because the parent then stops the nodes.
for (const signal of ['SIGINT', 'SIGHUP'] as const) process.on(signal, () => undefined)
process.on('SIGTERM', () => void handle({ kind: 'stop' }))

async function handle(message: ToNode): Promise<void> {
  switch (message.kind) {
    case 'start':
      return run(message.node)
    case 'pause':
      return pause()
    case 'transfer':
      return transfer(message.to)
    case 'stop':
      return (await opening.promise).close()
  }
}

/** Sends a message to the parent. Resolves when the message has been sent, or could not be sent. */
function send(message: FromNode): Promise<void> {
  return new Promise((resolve) => {
    if (process.connected) process.send!(message, () => resolve())
    else resolve()
  })
}

/** Opens the node, and reports to the parent until the node has closed. Then ends the process. */
async function run(node: DevNode): Promise<void> {
  try {
    // The node's config is derived from the user's config. If it leaves the web console off, `consoleOff` says why.
    const { consoleOff, ...resolved } = await configOf(node, process.env, builtins)
    // A trial cluster has its own data and listens on loopback, so what would stop a real node is only a warning.
    const warnings = [...resolved.warnings, ...resolved.refusals.map(textOfRefusal)]
    // Log at the level `info`, unless the user has chosen a level.
    const config = withOperatorLog({ ...resolved, warnings, refusals: [] })
    const db = await openResolved(config, { openTransport: through(node) })
    opening.resolve(db)
    const url = consoleOff === undefined ? db.plugin('console')?.url : undefined
    const off = consoleOff ?? 'plugins.http.listen is false in the config'
    void send({ kind: 'opened', ports: portsOf(config, db), console: url === undefined ? { off } : { url } })
    setInterval(() => void sendFacts(db), FACTS_MS)
    const { error } = await db.closed
    if (error !== undefined) throw error
    process.exit(0)
  } catch (error) {
    const exitCode = nodeExitCodeOf(error)
    await send({ kind: 'failed', sentence: sentenceOf(error, { verb: 'start', dir: node.dir }), exitCode })
    process.exit(exitCode)
  }
}

/**
 * Returns the option `port` of each plugin that has one, by the plugin's name. If the plugin `http` has `port: 0`, the
 * operating system has chosen a port, and that port is returned.
 */
function portsOf({ plugins }: ResolvedConfig, db: OpenNode): Record<string, number> {
  const ports: Record<string, number> = {}
  for (const [name, options] of Object.entries(plugins))
    if (options && typeof options['port'] === 'number') ports[name] = options['port']
  const url = ports['http'] === 0 ? db.plugin('http').url : undefined
  return url === undefined ? ports : { ...ports, http: Number(new URL(url).port) }
}

/**
 * Returns a function that opens the node's TCP transport, with two changes that route its traffic through the parent:
 * - `dial` maps the address of each other node to the address of a proxy. The transport connects to the proxy instead.
 * - The transport tells the parent where it listens, so that the proxies of the other nodes can forward to this node.
 */
const through =
  ({ dial }: DevNode): OpenTransport =>
  async (cluster, system) => {
    const transport = await openTcp(cluster, system, (address) => dial[address] ?? address)
    const listen = transport.listen.bind(transport)
    transport.listen = async (handlers) => {
      const address = await listen(handlers)
      void send({ kind: 'listens', address })
      return address
    }
    return transport
  }

/** Reports the node's state in the cluster to the parent. `CONTROL` is the key of the node's internal interface. */
async function sendFacts(db: OpenNode): Promise<void> {
  const { role, term, ready, commitIndex, appliedIndex, leader, members } =
    await db[CONTROL].forPlugins.status()
  const facts: Facts = {
    role,
    term,
    ready,
    commitIndex,
    appliedIndex,
    // The id of a member begins with its name, which ends at the slash.
    leader: leader?.split('/')[0] ?? null,
    belongs: members.length > 0,
  }
  void send({ kind: 'facts', facts })
}

/**
 * Freezes the process: no JavaScript runs on the main thread, but connections stay open. It does so by a blocking read
 * from `PAUSE_FD`, a pipe from the parent. The read returns when the parent writes to the pipe or exits.
 */
function pause(): void {
  readSync(PAUSE_FD, Buffer.alloc(1))
}

/** Hands this node's leadership to the node named `to`. Without a name, this node chooses its successor. */
async function transfer(to: string | undefined): Promise<void> {
  const db = await opening.promise
  try {
    await db[CONTROL].forPlugins.cluster.transferLeadership(to)
  } catch (error) {
    void send({ kind: 'note', message: sentenceOf(error) })
  }
}
