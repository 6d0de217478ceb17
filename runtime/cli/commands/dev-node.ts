/**
 * The process of one node of `concord dev`. The parent forks it, sends it its settings, and keeps the IPC channel
 * open: when the channel closes, the parent is gone and this process exits at once. The parent handles signals from
 * the terminal.
 */
import { readSync } from 'node:fs'
import { CONTROL } from '../../../engine/calls/internal.ts'
import { builtins } from '../../../plugins/index.ts'
import { openResolved } from '../../lifecycle/open.ts'
import { type ResolvedConfig, withOperatorLog } from '../../config/index.ts'
import { configOf } from '../../dev/config.ts'
import { type DevNode, type Facts, type FromNode, PAUSE_FD, type ToNode } from '../../dev/messages.ts'
import { openTcp, type OpenTransport } from '../../lifecycle/node-peers.ts'
import type { OpenNode } from '../../lifecycle/embedded-node.ts'
import { nodeExitCodeOf, sentenceOf } from '../failure.ts'

const FACTS_MS = 200

const opening = Promise.withResolvers<OpenNode>()

process.on('disconnect', () => process.exit())
// The channel may have closed while this file was loaded.
if (!process.connected) process.exit()
process.on('message', (message: ToNode) => void handle(message))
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

function send(message: FromNode): Promise<void> {
  return new Promise((resolve) => {
    if (process.connected) process.send!(message, () => resolve())
    else resolve()
  })
}

async function run(node: DevNode): Promise<void> {
  try {
    const { consoleOff, ...resolved } = await configOf(node, process.env, builtins)
    const config = withOperatorLog(resolved)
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

/** The ports of the plugins; for the HTTP API with `port: 0`, the one that it has got. */
function portsOf({ plugins }: ResolvedConfig, db: OpenNode): Record<string, number> {
  const ports: Record<string, number> = {}
  for (const [name, options] of Object.entries(plugins))
    if (options && typeof options['port'] === 'number') ports[name] = options['port']
  const url = ports['http'] === 0 ? db.plugin('http').url : undefined
  return url === undefined ? ports : { ...ports, http: Number(new URL(url).port) }
}

/** Dials peers through the links of the parent, and reports the listen address so that other nodes' links lead here. */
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

async function sendFacts(db: OpenNode): Promise<void> {
  const { role, term, ready, commitIndex, appliedIndex, leader, members } =
    await db[CONTROL].forPlugins.status()
  const facts: Facts = {
    role,
    term,
    ready,
    commitIndex,
    appliedIndex,
    leader: leader?.split('/')[0] ?? null,
    belongs: members.length > 0,
  }
  void send({ kind: 'facts', facts })
}

/**
 * Behaves like a stopped process: nothing runs, connections stay open. Continues when the parent writes to the pipe
 * or exits.
 */
function pause(): void {
  readSync(PAUSE_FD, Buffer.alloc(1))
}

async function transfer(to: string | undefined): Promise<void> {
  const db = await opening.promise
  try {
    await db[CONTROL].forPlugins.cluster.transferLeadership(to)
  } catch (error) {
    void send({ kind: 'note', message: sentenceOf(error) })
  }
}
