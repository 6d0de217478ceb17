/**
 * One node as a process, with an adjustable wall clock, peers behind controlled links, and a plugin that
 * records applied changes. Its argument is a JSON `Orders`. It reports over IPC when it is open, which node
 * leads, and stalls of its event loop, and receives commands there. It ends with its parent, by SIGTERM, or
 * when the node fails, with the exit code of `concord start`.
 */
import { nodeExitCodeOf } from '../../../runtime/cli/failure.ts'
import { openResolved } from '../../../runtime/lifecycle/open.ts'
import { openNode } from '../../../runtime/lifecycle/restart/restarting-handle.ts'
import { type Config, postgresIn, resolveConfig } from '../../../runtime/config/index.ts'
import { ConcordError } from '../../../core/errors.ts'
import { CONTROL } from '../../../engine/calls/store/internal.ts'
import { builtins } from '../../../plugins/index.ts'
import { openTransport } from '../../../runtime/lifecycle/node-peers.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { type Routes, rerouted } from './rerouted.ts'
import { reporter } from './observed-changes.ts'
import { Application, type Load, type Sample } from './slow/application.ts'
import { sendHeartbeats } from './watchdog.ts'
import { type InProcessWatch, watchInside } from './watchers/in-process-watch.ts'
import { withSnapshotOptions } from '../../support/snapshot-options.ts'

export interface Orders {
  readonly config: Config
  readonly routes: Routes
  readonly changesFile: string
  readonly wallOffsetMs: number
  /** Smaller than a config allows, so that snapshots are always under way; 0 uses the config. */
  readonly snapshotLogBytes: number
  /** A watching application in this process. */
  readonly inside?: InProcessWatch | undefined
}

/** Messages to the node. */
export type Command =
  | { readonly kind: 'wall'; readonly offsetMs: number }
  /** Blocks the event loop, like a busy application. */
  | { readonly kind: 'block'; readonly forMs: number }
  /** Blocks every pass of the event loop from now on; 0 ends that. */
  | { readonly kind: 'busy'; readonly passMs: number }
  /** Begins to make calls in the node's process, and to report samples. */
  | { readonly kind: 'load'; readonly load: Load }

/** Messages from the node. */
export type Report =
  | { readonly kind: 'opened'; readonly socketPath: string | undefined }
  | { readonly kind: 'restart' }
  | { readonly kind: 'leader'; readonly term: number; readonly isSelf: boolean }
  | { readonly kind: 'stall'; readonly durationMs: number }
  | { readonly kind: 'sample'; readonly sample: Sample }
  | { readonly kind: 'failed'; readonly code: string; readonly message: string }

const orders = JSON.parse(process.argv[2]!) as Orders
const { config, routes, changesFile, wallOffsetMs, snapshotLogBytes, inside } = orders
let offsetMs = wallOffsetMs
sendHeartbeats()
const say = (report: Report): void => void process.send?.(report)

try {
  const watched = {
    ...config,
    use: [reporter],
    plugins: { ...config.plugins, reporter: { file: changesFile } },
  }
  const resolved = await resolveConfig(watched, { builtins })
  const snapshot = { logBytes: snapshotLogBytes, keepBytes: Math.ceil(snapshotLogBytes / 4) }
  const own = snapshotLogBytes === 0 ? resolved : { ...resolved, ...withSnapshotOptions(resolved, snapshot) }
  // On PostgreSQL the node may start again, and has neither peers nor a use for its wall clock.
  const node =
    postgresIn(own) !== undefined
      ? await openNode(own, {})
      : await openResolved(own, {
          clock: { ...systemPorts.clock, wallMs: () => Date.now() + offsetMs },
          openTransport: async (...all) => rerouted(await openTransport(...all), routes),
        })
  node.on('leader', ({ term, isSelf }) => say({ kind: 'leader', term, isSelf }))
  node.on('stall', ({ durationMs }) => say({ kind: 'stall', durationMs }))
  const sayOpened = (): void => say({ kind: 'opened', socketPath: node[CONTROL].socketPath })
  node.on('restart', () => {
    say({ kind: 'restart' })
    node.ready({ timeoutMs: 60_000 }).then(sayOpened, () => undefined)
  })
  process.once('SIGTERM', () => void node.close())
  process.once('disconnect', () => process.exit(1))
  const application = new Application(node, (sample) => say({ kind: 'sample', sample }))
  process.on('message', (command: Command) => obey(command, application))
  if (inside !== undefined) void watchInside(node, inside)
  sayOpened()
  const { error } = await node.closed
  if (error !== undefined) say(failure(error))
  process.exitCode = error === undefined ? 0 : nodeExitCodeOf(error)
} catch (error) {
  say(failure(error as Error))
  process.exitCode = nodeExitCodeOf(error)
}
// The parent may have disconnected before a child that failed to open.
process.removeAllListeners('disconnect')
process.disconnect?.()

function failure(error: Error): Report {
  return { kind: 'failed', code: ConcordError.is(error) ? error.code : error.name, message: error.message }
}

function obey(command: Command, application: Application): void {
  if (command.kind === 'wall') offsetMs = command.offsetMs
  else if (command.kind === 'busy') application.keepBusy(command.passMs)
  else if (command.kind === 'load') application.start(command.load)
  else block(command.forMs)
}

function block(forMs: number): void {
  const until = performance.now() + forMs
  while (performance.now() < until);
}
