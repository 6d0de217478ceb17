/** `concord-kv/adapters/socket.io`: joins the Socket.IO servers of several processes, with `db.publish` and `db.subscribe`. */
import '../../engine/helpers/supported-node.cts'
import * as nodeModule from 'node:module'
import type * as Library from 'socket.io-adapter'
import { notify } from '../../engine/helpers/untraced.ts'
import { ConcordError } from '../../core/errors.ts'
import { systemPorts } from '../system/system-ports.ts'
import { type StoreSource, checkOptions, checkPrefix, checkStore } from './arguments.ts'
import { type Namespace, adapterClass } from './socket.io/adapter.ts'
import { type SocketIoEmitter, emitterOf } from './socket.io/emitter.ts'
import { Link } from './socket.io/link.ts'
import { Outbox, type Report } from './socket.io/outbox.ts'

export type { SocketIoEmitter }

/** Options of `createAdapter`. */
export interface SocketIoAdapterOptions {
  /**
   * The prefix of the adapter's channels and keys. It must end in `/` or `:`, and have at most 256 bytes.
   * Default `socket.io/`. Socket.IO servers with the same prefix form one cluster.
   */
  readonly prefix?: string
  /**
   * How often a server tells the others that it is alive, in ms. It can be 100 to 600,000, and is 5000 by
   * default. If a server is killed, the others keep waiting for its answers for three such intervals.
   */
  readonly heartbeatInterval?: number | undefined
  /**
   * Is called with each failure, for example when an event could not be sent to the other servers. By
   * default, a failure causes a process warning.
   */
  readonly onError?: ((error: Error) => unknown) | undefined
}

/** Options of `createEmitter`. `prefix` must be that of the servers. */
export type SocketIoEmitterOptions = Pick<SocketIoAdapterOptions, 'prefix' | 'onError'>

/** The argument of `io.adapter()`. It does not name Socket.IO's types, so that a program compiles without them. */
// oxlint-disable-next-line typescript/no-explicit-any
export type SocketIoAdapterFactory = (namespace: unknown) => any

const DEFAULT_PREFIX = 'socket.io/'
/** Socket.IO's default of `maxDisconnectionDuration`. An emitter assumes it, because it does not know the servers' options. */
const DEFAULT_RECOVERY_MS = 120_000
/** By default, the same failure is not reported again within this time. */
const QUIET_MS = 10_000

/**
 * Creates an adapter for Socket.IO 4.8, which connects the Socket.IO servers of several processes. It needs
 * the plugin `event-stream`. If access control is on, it needs the permissions `read`, `write` and `delete`
 * on the prefix.
 *
 * @throws `INVALID_ARGUMENT` or `INVALID_OPTION`. `PLUGIN_FAILED` - the package `socket.io-adapter` is missing or too old.
 *
 * @example
 * ```ts
 * io.adapter(createAdapter(db))
 * ```
 */
export function createAdapter(db: StoreSource, options: SocketIoAdapterOptions = {}): SocketIoAdapterFactory {
  checkStore(db)
  checkOptions(options, ['prefix'], {
    heartbeatInterval: { minimum: 100, maximum: 600_000 },
    onError: 'function',
  })
  const { prefix = DEFAULT_PREFIX, heartbeatInterval = 5000, onError } = options
  const settings = {
    db,
    prefix: checkPrefix(prefix),
    heartbeatMs: heartbeatInterval,
    report: reporter(onError),
  }
  const Adapter = adapterClass(loadLibrary())
  const links = new WeakMap<Namespace['server'], Link>()
  // Socket.IO calls it with `new`, which an arrow function refuses.
  return function (namespace) {
    const { server } = namespace as Namespace
    let link = links.get(server)
    if (link === undefined || !link.hasNamespaces) {
      const recoveryMs = server.opts.connectionStateRecovery?.maxDisconnectionDuration
      links.set(server, (link = new Link({ ...settings, recoveryMs })))
    }
    return new Adapter(namespace as Namespace, link)
  }
}

/**
 * Creates an emitter, with which a process that has no Socket.IO server can send events to the clients of all
 * servers. It has the methods of `@socket.io/redis-emitter`, and needs no Socket.IO package. With `auth` on,
 * it needs the permission `write` on the prefix.
 *
 * `db.close()` waits until the emitter's events have been sent. While the store is unavailable, the emitter
 * retries its events for two minutes. It reports failures to `onError`.
 *
 * @throws `INVALID_ARGUMENT` or `INVALID_OPTION`.
 *
 * @example ```ts createEmitter(db).to('lobby').emit('news', 'hello') ```
 */
export function createEmitter<Events = Record<string, (...given: unknown[]) => void>>(
  db: StoreSource,
  options: SocketIoEmitterOptions = {},
): SocketIoEmitter<Events> {
  checkStore(db)
  checkOptions(options, ['prefix'], { onError: 'function' })
  const { prefix = DEFAULT_PREFIX, onError } = options
  const outbox = new Outbox({
    prefix: checkPrefix(prefix),
    recoveryMs: DEFAULT_RECOVERY_MS,
    report: reporter(onError),
  })
  outbox.use(db)
  return emitterOf(outbox)
}

/** `createAdapter` is synchronous, and this entry must load without the package. */
function loadLibrary(): typeof Library {
  const needed = 'the adapter for Socket.IO needs a recent socket.io-adapter: install socket.io-adapter@2'
  let library: typeof Library
  try {
    // A bundle in CommonJS has no `import.meta.url`.
    library = nodeModule.createRequire(import.meta.url ?? __filename)('socket.io-adapter') as typeof library
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'MODULE_NOT_FOUND') throw error
    throw new ConcordError('PLUGIN_FAILED', needed, { cause: error })
  }
  if (library.MessageType === undefined) throw new ConcordError('PLUGIN_FAILED', needed)
  return library
}

function reporter(onError: SocketIoAdapterOptions['onError']): Report {
  let last = { text: '', ms: 0 }
  const warn = (error: unknown): void => {
    const now = { text: String(error), ms: systemPorts.clock.monotonicMs() }
    if (now.text === last.text && now.ms - last.ms < QUIET_MS) return
    last = now
    process.emitWarning(error instanceof Error ? error : now.text)
  }
  return (problem, cause) => {
    const reason = cause instanceof Error ? cause.message : String(cause)
    const error = new Error(`Socket.IO adapter: ${problem}: ${reason}`, { cause })
    if (onError === undefined) warn(error)
    else notify(onError, error, warn)
  }
}
