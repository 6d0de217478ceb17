/** The entry of the node's thread. With `shared` it takes part like a process of its own, and runs the node when it is its turn. */
import { type MessagePort, parentPort, workerData } from 'node:worker_threads'
import type { Closed } from '../../core/api/types.ts'
import { CONTROL } from '../../core/store/internal.ts'
import { builtins } from '../../plugins/index.ts'
import type { ResolvedConfig } from '../config/index.ts'
import type { Concord } from '../open/embedded-node.ts'
import { Restarter } from '../open/restart/restarter.ts'
import { type SystemPorts, systemPorts } from '../system/system-ports.ts'
import { Participant } from '../shared/participant.ts'
import { type ConfigSource, configFrom } from './config-source.ts'
import {
  type ForwardedEvent,
  type FromThread,
  type ThreadStart,
  type ToThread,
  encodeClosed,
  encodeError,
} from './messages.ts'
import { socketOver } from './port-socket.ts'

const FORWARDED: readonly ForwardedEvent[] = ['leader', 'ready', 'stall']
const PORTS: SystemPorts = { ...systemPorts, ownsEventLoop: true }

const parent: MessagePort = parentPort!
const { source, act, hasSeenNode } = workerData as ThreadStart
const post = (message: FromThread): void => parent.postMessage(message)
let isStarted = false

/** Also ends what a plugin has left behind. */
function end(closed: { reason: Closed['reason']; error?: unknown }): void {
  post({ kind: 'ended', closed: encodeClosed(closed) })
  process.exit()
}

/**
 * The thread keeps the process alive as long as its node would, for example with an HTTP server. To find that out it lets its
 * event loop run empty, which `beforeExit` reports.
 */
function reportWhenIdle(): void {
  if (isStarted) parent.unref()
}

process.on('beforeExit', () => {
  parent.ref()
  post({ kind: 'idle' })
})

function announce(node: Pick<Concord, 'on' | 'closed'>): void {
  post({ kind: 'nodeOpened' })
  for (const event of FORWARDED) node.on(event, (payload) => post({ kind: 'event', event, payload }))
  node.on('restart', ({ reason, error }) => post({ kind: 'restart', reason, error: encodeError(error) }))
  void node.closed.then((closed) => post({ kind: 'nodeClosed', closed: encodeClosed(closed) }))
  reportWhenIdle()
}

type Handler = (message: ToThread) => void

async function runAlone(config: ResolvedConfig): Promise<Handler> {
  const nodes = await Restarter.open(config, act, PORTS)
  announce(nodes)
  void nodes.closed.then(end)
  /** The application opens one connection at a time, and waits for the hello of the next node. */
  const ports: MessagePort[] = []
  const accept = (): void => {
    if (nodes.obstacle !== undefined) return
    for (const port of ports.splice(0)) nodes.node[CONTROL].acceptApplication(socketOver(port))
  }
  nodes.onChange(accept)
  return (message) => {
    if (message.kind === 'connect') {
      ports.push(message.port)
      accept()
    } else if (message.kind === 'close') void nodes.close()
  }
}

async function runShared(config: ResolvedConfig): Promise<Handler> {
  const onRefusal = (error: Error): void => post({ kind: 'refusal', error: encodeError(error) })
  const participant = new Participant(config, { ...PORTS, act, hasSeenNode, onRefusal })
  participant.onOwner(announce)
  await participant.join().catch(async (error: unknown) => {
    await participant.close()
    throw error
  })
  let reconfigured = Promise.resolve()
  const reconfigure = async (next: ConfigSource): Promise<void> => {
    try {
      await participant.reconfigure(await configFrom(next, builtins))
      post({ kind: 'reconfigured', error: undefined })
    } catch (error) {
      post({ kind: 'reconfigured', error: encodeError(error) })
    }
    reportWhenIdle()
  }
  return (message) => {
    if (message.kind === 'reconfigure') reconfigured = reconfigured.then(() => reconfigure(message.source))
    else if (message.kind === 'withdraw') participant.withdraw()
    else if (message.kind === 'close') void participant.close().then(() => end({ reason: 'closed' }))
  }
}

async function start(): Promise<void> {
  // Messages wait in the port until it has a listener.
  parent.ref()
  const config = await configFrom(source, builtins)
  parent.on('message', await (config.shared ? runShared(config) : runAlone(config)))
  isStarted = true
  post({ kind: 'started' })
  reportWhenIdle()
}

start().catch((error: unknown) => end({ reason: 'failed', error }))
