/**
 * Builds `ctx`, the object that a plugin's `setup` function receives. Its members are documented in context-types.ts.
 * The host (`PluginHost` in host.ts), which starts and closes the plugins of a node, calls `contextOf` once for each
 * plugin. Each context knows its plugin's name, so that errors and log lines can say which plugin caused them.
 *
 * A context does little work itself. It forwards most calls to the ports (`HostPorts`), which are the functions that
 * the node provides to plugins. It stores what the plugin registers, either in the host's record of that plugin
 * (`Installed`) or in collections that all plugins share (`ContextHost`). It also refuses a registration that comes too
 * late, and wraps most listeners so that their errors are reported instead of reaching the node.
 *
 * A plugin's space is its own set of replicated keys. Its slice is its part of the replicated state machine. Its
 * service is the value that its `setup` returned. A tap is a function that the plugin has added to a hook.
 */
import { ConcordError } from '../../core/errors.ts'
import type { Access, Caller } from '../../core/api/hook-events.ts'
import { checkAccessList } from './access-list.ts'
import type { PluginTaps } from '../../core/hooks/hooks.ts'
import type { CallerState, WriteAuthority } from './state/space.ts'
import type { StatusReader } from '../../core/api/operations.ts'
import type { Store } from '../api/store.ts'
import type { CallOptions } from '../../core/api/types.ts'
import type { ChangeLog, ChangeRetention } from '../change-log/types.ts'
import type { PluginTelemetry, Telemetry } from '../../core/telemetry.ts'
import type {
  Authorization,
  Context,
  EndpointPort,
  KnownOperation,
  LockedDirectory,
  Log,
  NodeOfPlugins,
  PluginSpace,
  ProposeOptions,
} from './context-types.ts'
import type { Plugin } from './contract.ts'
import type { WholeState } from './restore/whole-state-types.ts'
import type { NodeFigures } from '../node/figures.ts'
import type { Clock } from '../ports.ts'
import type { CallOrigin } from '../calls/options/call-options.ts'
import type { Hold } from '../calls/store/held-answers.ts'
import type { BegunCall } from '../calls/store/call-events.ts'
import type { CalledVerb } from '../calls/options/call-record.ts'
import { type ServiceCall, reportedRoute, runAsOperation } from './operations/command-run.ts'
import type { AnyDefinition } from './definition.ts'
import type { Route, Routes } from './routes/routes.ts'
import type { PluginIndexes } from './state/slice.ts'
import type { Bag } from '../helpers/bag.ts'
import type { Handler } from './steps.ts'
import { BatchedListener } from './batched-listener.ts'
import type { LockedDirectories } from './locked-directories.ts'
import type { MembershipControl } from '../api/membership-types.ts'
import type { MetricRegistry } from './metrics/registry.ts'
import { guarded, type ObserverGuard, resultOrReport, returnedPromise } from '../../core/hooks/taps.ts'
import { invalidArgument } from '../../core/base/arguments.ts'
import { discardPromise } from '../../core/base/guards.ts'

/**
 * What the node provides to its plugins. runtime/lifecycle/host-ports.ts implements it. Plugins are set up before the node
 * runs, and until it runs, the calls of a plugin's store and space fail with `NOT_READY`.
 */
export interface HostPorts {
  readonly node: NodeOfPlugins
  readonly clock: Clock
  /** Returns a store for a plugin. `origin` is what hooks are told about its calls. */
  store(origin: CallOrigin): Store
  /** See `Context.applicationStore`. */
  readonly applicationStore: Store
  space(plugin: string): PluginSpace
  /**
   * Gives one call of a plugin's operation access to the plugin's space and slice. Writes are made with the permissions
   * of the operation's caller, for whom `authority` stands.
   */
  stateFor(plugin: string, authority: WriteAuthority): CallerState
  /** See `Context.authorize`. */
  authorize(operation: string, access: readonly Access[], token: string | undefined): Promise<Authorization>
  /**
   * Begins to report a call that does not go through the store, so that it causes events like a store call. Returns
   * undefined if the node does not run yet, or if the call is not traced and its events have no listener.
   *
   * @param by who is reported as the caller: `application` for `ctx.asOperation`, `client` for the command line, and
   *   `plugin` for an HTTP route.
   */
  begin(called: CalledVerb, by: Caller): BegunCall | undefined
  contactMs: Context['contactMs']
  /** See `Context.figures`. */
  figures(): NodeFigures
  /** See `Context.membership`. */
  membership?(plugin: string): MembershipControl | undefined
  /**
   * Returns the node's log of past changes. Throws `NOT_READY` before the node runs. It is called only for a plugin
   * that has called `keepChanges`.
   */
  changes(): ChangeLog
  /** See `Context.lockDirectory`. */
  lockDirectory(dir: string): Promise<LockedDirectory>
  readonly endpoint: EndpointPort
  state(plugin: string): WholeState
  indexes(plugin: string): PluginIndexes
  sliceSettings(plugin: string): unknown
  /**
   * For a plugin that declares `everyMember`: resolves with whether the plugin is active, which requires that every
   * member of the cluster has it. See `StartableLog.confirmEveryMember`.
   *
   * @param options the options of the write that waits for the answer.
   */
  confirmEveryMember(plugin: string, options: CallOptions): Promise<boolean>
  proposeSlice(plugin: string, command: unknown, options: ProposeOptions | undefined): Promise<unknown>
}

/** The host's record of one plugin on this node. It is created just before the plugin's `setup` runs. */
export interface Installed {
  readonly definition: AnyDefinition
  readonly options: object
  readonly log: Log
  readonly taps: PluginTaps
  readonly abort: AbortController
  readonly onReady: Handler[]
  readonly onDrain: Handler[]
  readonly onClose: Handler[]
  readonly directories: LockedDirectories
  /** The plugin has called `keepChanges`. */
  keepsChanges: boolean
  /** Functions that the host calls when the plugin has closed, to remove its telemetry and membership listeners. */
  readonly unsubscribe: Bag<() => void>
  service: unknown
}

/**
 * Where the host is in its lifecycle. `sealed` means that all plugins are set up, so no hook function can be added any
 * more. The host stays in that phase while the node runs.
 */
export type Phase = 'new' | 'setup' | 'sealed' | 'draining' | 'closing'

/** What a context needs from the host. */
export interface ContextHost {
  readonly ports: HostPorts
  readonly telemetry: Telemetry
  /** Reports and counts the errors of plugins' functions that must not fail the node, such as listeners. */
  readonly guard: ObserverGuard
  readonly routes: Routes
  readonly metrics: MetricRegistry
  /** Each function returns a plugin's warning for `status().unsafe`, or undefined while there is nothing to warn of. */
  readonly unsafe: (() => string | undefined)[]
  readonly urls: Map<string, string>
  /**
   * The functions from `ctx.holdAnswers`. A store call that may write waits for their promises before it returns its
   * result.
   */
  readonly holds: Hold[]
  /** The functions from `ctx.reports`, by plugin. Each returns data for the status of this node. */
  readonly reports: Map<string, (reader: StatusReader) => object>
  /**
   * The functions from `ctx.reportsToMembers`, by plugin. Each returns data for the other members of the cluster, or
   * undefined if the plugin has failed to provide valid data.
   */
  readonly memberReports: Map<string, () => object | undefined>
  readonly knownOperations: readonly KnownOperation[]
  phase(): Phase
  /** Asks the node to keep a log of past changes, with at least this retention. */
  keepChanges(retention: ChangeRetention): void
  /** Returns the service of the plugin `name`, which `definition` must list in `requires` or `after`. */
  dependency(definition: AnyDefinition, name: string, optional: boolean): unknown
}

export function contextOf(plugin: Installed, host: ContextHost): Context<unknown, unknown> {
  const { definition, log, taps, abort } = plugin
  const { name } = definition
  const { ports } = host
  return Object.freeze({
    name,
    node: ports.node,
    log,
    hooks: taps.hooks,
    on: taps.on,
    store: ports.store({ caller: 'plugin', plugin: name }),
    applicationStore: ports.applicationStore,
    space: ports.space(name),
    keepChanges: (retention: ChangeRetention) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'keepChanges', 'during setup')
      checkRetention(name, retention)
      plugin.keepsChanges = true
      host.keepChanges(retention)
    },
    changes: changesFor(
      name,
      () => plugin.keepsChanges,
      () => ports.changes(),
    ),
    state: ports.state(name),
    slice: Object.freeze({
      get settings() {
        return ports.sliceSettings(name)
      },
      indexes: ports.indexes(name),
      propose: (command: unknown, options?: ProposeOptions) => {
        if (definition.slice !== undefined) return ports.proposeSlice(name, command, options)
        return Promise.reject(new ConcordError('PLUGIN_INVALID', `plugin "${name}" has no slice`))
      },
    }),
    authorize: async (operation: string, access: readonly Access[], token: string | undefined) => {
      // Under the name `entries`, a caller who may read only a part of a prefix is admitted, because the store then
      // leaves out the other keys. The plugin would not leave them out.
      const called = operation === 'entries' ? `${name}.entries` : operation
      return ports.authorize(called, checkAccessList(name, 'ctx.authorize: access', access), token)
    },
    asOperation: <R>(operation: string, call: ServiceCall, work: () => Promise<R>) =>
      runAsOperation(definition, operation, call, (called) => ports.begin(called, 'application'), work),
    contactMs: (options?: Parameters<Context['contactMs']>[0]) => ports.contactMs(options),
    figures: () => ports.figures(),
    membership: membershipOf(plugin, host),
    endpoint: ports.endpoint,
    lockDirectory: (dir: string) => plugin.directories.lock(dir),
    unsafe: (text: Parameters<Context['unsafe']>[0]) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'unsafe', 'during setup')
      host.unsafe.push(() => {
        const line = typeof text === 'function' ? resultOrReport(name, 'unsafe', host.guard, text) : text
        return line ? `plugins.${name}: ${line}` : undefined
      })
      if (typeof text !== 'function') log.warn(text)
    },
    reports: (fn: (reader: StatusReader) => object) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'reports', 'during setup')
      host.reports.set(name, (reader) => resultOrReport(name, 'reports', host.guard, () => fn(reader)) ?? {})
    },
    reportsToMembers: (fn: () => object) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'reportsToMembers', 'during setup')
      plugin.onReady.push(() => void host.memberReports.set(name, () => memberReportOf(name, fn, host)))
    },
    holdAnswers: (fn: Hold) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'holdAnswers', 'during setup')
      host.holds.push(async () => {
        try {
          await fn()
        } catch (error) {
          host.guard.failed(name, 'holdAnswers', error)
        }
      })
    },
    // Convert a `URL` object and leave out a missing URL, because the other members refuse this member's whole state
    // unless each URL is a text.
    reachedAt(url: string | URL | undefined) {
      const text = url instanceof URL ? url.href : url
      if (typeof text === 'string' && text !== '') host.urls.set(name, text)
      else host.urls.delete(name)
    },
    routes: routesOf(plugin, host),
    metrics: host.metrics.forPlugin({
      name,
      log,
      signal: abort.signal,
      checkInSetup: (method) => {
        if (host.phase() !== 'setup') throw calledTooLate(name, method, 'during setup')
      },
    }),
    telemetry: telemetryOf(plugin, host),
    operations: host.knownOperations,
    clock: ports.clock,
    signal: abort.signal,
    plugin: (ref: string | Plugin, options?: { readonly optional: true }) =>
      host.dependency(definition, typeof ref === 'string' ? ref : ref.name, options?.optional === true),
    ...handlersOf(plugin, host),
  }) as Context<unknown, unknown>
}

/**
 * Limits the JSON of a plugin's report to other members. Reports must be small, because members exchange them every few
 * seconds, and on PostgreSQL they also store them.
 */
const MAX_REPORT_LENGTH = 8192

/**
 * Calls a plugin's `reportsToMembers` function, and returns a copy of the result. If the function fails or its result
 * is invalid, this reports the failure and returns undefined. It must not throw, because the report is part of the
 * state that a member sends to the others. That state also carries the member's memory quota, which the others need.
 */
function memberReportOf(plugin: string, fn: () => object, { guard }: ContextHost): object | undefined {
  return resultOrReport(plugin, 'reportsToMembers', guard, () => {
    const report = fn()
    if (discardPromise(report)) throw returnedPromise()
    const json = JSON.stringify(report) as string | undefined
    if (json?.[0] === '{' && json.length <= MAX_REPORT_LENGTH) return JSON.parse(json) as object
    const description = json?.[0] === '{' ? `${json.length} characters` : 'no object'
    throw new Error(
      `found ${description}, expected an object of at most ${MAX_REPORT_LENGTH} characters as JSON`,
    )
  })
}

/**
 * Makes the host call `off` when the plugin closes, and returns a function that calls it earlier. The host then forgets
 * `off`, because a plugin that subscribes for each call would otherwise fill the memory.
 */
function untilClosed(unsubscribe: Installed['unsubscribe'], off: () => void): () => void {
  const forget = unsubscribe.add(off)
  return () => {
    forget()
    off()
  }
}

function membershipOf(
  { definition: { name }, unsubscribe, onReady }: Installed,
  host: ContextHost,
): MembershipControl | undefined {
  const control = host.ports.membership?.(name)
  if (control === undefined) return undefined
  return Object.freeze<MembershipControl>({
    ...control,
    onChange: (fn) => {
      const listener = guarded<undefined>(name, 'membership.onChange', fn, host.guard)
      let isRemoved = false
      let detach: (() => void) | undefined
      const attach = (): void => {
        if (!isRemoved) detach = control.onChange(() => listener([undefined], Number.NaN))
      }
      const remove = (): void => {
        isRemoved = true
        detach?.()
      }
      // During `setup` the replicated log, which knows the members, does not exist yet. So attach the listener later,
      // just before the plugin's own `onReady` functions run.
      if (host.phase() === 'setup') onReady.unshift(attach)
      else attach()
      return untilClosed(unsubscribe, remove)
    },
  })
}

function routesOf({ definition }: Installed, host: ContextHost) {
  const { name } = definition
  const { routes, ports } = host
  return Object.freeze({
    add: (route: Route) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'routes.add', 'during setup')
      routes.add(
        name,
        reportedRoute(definition, route, (called) => ports.begin(called, 'plugin')),
      )
    },
    get all() {
      return routes.all
    },
    store: ports.store({ caller: 'client' }),
  })
}

/** Builds `ctx.onReady`, `ctx.onDrain` and `ctx.onClose`. The latter two prepend, so the newest function runs first. */
function handlersOf({ definition: { name }, onReady, onDrain, onClose }: Installed, host: ContextHost) {
  return {
    onReady: (fn: Handler) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'onReady', 'during setup')
      onReady.push(fn)
    },
    onDrain: (fn: Handler) => {
      if (host.phase() === 'draining' || host.phase() === 'closing')
        throw calledTooLate(name, 'onDrain', 'before the node closes')
      onDrain.unshift(fn)
    },
    onClose: (fn: Handler) => {
      if (host.phase() === 'closing') throw calledTooLate(name, 'onClose', 'before the node closes')
      onClose.unshift(fn)
    },
  }
}

function telemetryOf({ definition: { name }, unsubscribe }: Installed, host: ContextHost): PluginTelemetry {
  const { telemetry, guard } = host
  return Object.freeze<PluginTelemetry>({
    event: (event) => telemetry.event(event),
    on: (event, fn) =>
      untilClosed(unsubscribe, telemetry.onTimed(event, guarded(name, `telemetry ${event}`, fn, guard))),
    onLater: (event, fn) => {
      const listener = new BatchedListener(guarded(name, `telemetry ${event}`, fn, guard), host.ports.clock)
      unsubscribe.add(telemetry.onTimed(event, listener.listen))
      unsubscribe.add(listener.catchUp)
      return listener.catchUp
    },
    trace: (tracer) => {
      if (host.phase() !== 'setup') throw calledTooLate(name, 'telemetry.trace', 'during setup')
      if (telemetry.tracer !== undefined) {
        throw new ConcordError('PLUGIN_INVALID', `plugin "${name}": another plugin traces the calls already`)
      }
      telemetry.tracer = tracer
    },
    get tracer() {
      return telemetry.tracer
    },
  })
}

function calledTooLate(plugin: string, method: string, when: string): ConcordError {
  return new ConcordError(
    'PLUGIN_INVALID',
    `plugin "${plugin}": ctx.${method} was called too late; call it ${when}`,
  )
}

const MIN_RETAIN_BYTES = 4096

/** Validates the retention that a plugin requests. */
function checkRetention(plugin: string, { retainBytes, retainMs = 0 }: ChangeRetention): void {
  const invalidRetention = (field: string, value: unknown, expected: string): ConcordError =>
    invalidArgument(field, value, expected, {
      code: 'PLUGIN_INVALID',
      prefix: `plugin "${plugin}": ctx.keepChanges`,
      details: { plugin, field },
    })
  if (!Number.isSafeInteger(retainBytes) || retainBytes < MIN_RETAIN_BYTES)
    throw invalidRetention('retainBytes', retainBytes, `a whole number of bytes from ${MIN_RETAIN_BYTES}`)
  if (!Number.isFinite(retainMs) || retainMs < 0)
    throw invalidRetention('retainMs', retainMs, 'milliseconds from 0')
}

/** Combines two requests for the retention of the change log, by taking the larger value of each limit. */
export const widerRetention = (a: ChangeRetention | undefined, b: ChangeRetention): ChangeRetention => ({
  retainBytes: Math.max(a?.retainBytes ?? 0, b.retainBytes),
  retainMs: Math.max(a?.retainMs ?? 0, b.retainMs ?? 0),
})

/**
 * Builds `ctx.changes`, which forwards to the node's change log, but throws unless the plugin has called `keepChanges`.
 *
 * @param hasAsked returns whether the plugin has called `keepChanges`.
 * @param log returns the node's change log. It throws `NOT_READY` before there is one.
 */
function changesFor(plugin: string, hasAsked: () => boolean, log: () => ChangeLog): ChangeLog {
  const checked = (): ChangeLog => {
    if (hasAsked()) return log()
    throw new ConcordError(
      'PLUGIN_INVALID',
      `plugin "${plugin}" reads changes, and has to call ctx.keepChanges during setup for that`,
      { details: { plugin } },
    )
  }
  return Object.freeze<ChangeLog>({
    read: (selection) => checked().read(selection),
    search: (search) => checked().search(search),
    lastBatch: (through) => checked().lastBatch(through),
    get range() {
      return checked().range
    },
    left: (after) => checked().left(after),
  })
}
