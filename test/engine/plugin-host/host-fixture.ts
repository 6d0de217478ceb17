// A simulated node for plugins: a clock that the test controls, a log that it can read, and ports that record
// their calls. It has everything that a plugin host needs, without a real store.

import { ConcordError } from '../../../core/errors.ts'
import { createTelemetry, type Telemetry } from '../../../core/telemetry.ts'
import { createLog } from '../../../runtime/lifecycle/node-log.ts'
import type { HostPorts } from '../../../engine/plugin-host/context.ts'
import { type HostOptions, PluginHost } from '../../../engine/plugin-host/host.ts'
import { type AnyDefinition, checkDefinition } from '../../../engine/plugin-host/definition.ts'
import type { Context, Log, PluginIndexes, PluginSpace, Store, WholeState } from '../../../engine/plugin.ts'
import type { CallRequest, ReadRequest, WriteRequest } from '../../../core/api/hook-events.ts'
import { ampleMemory } from '../../support/result-memory.ts'
import { ManualClock } from '../../support/clock.ts'

const NO_ENDPOINT = {
  refusal: undefined,
  memoryFor: ampleMemory,
  accept: (): never => {
    throw new Error('no connections here')
  },
}

export interface HostFixture {
  readonly clock: ManualClock
  readonly ports: HostPorts
  readonly log: Log
  readonly telemetry: Telemetry
  /** The log lines, parsed. */
  readonly lines: Record<string, unknown>[]
  /** The commands that were proposed to slices. */
  readonly proposed: { readonly plugin: string; readonly command: unknown }[]
}

export function hostFixture(node = 'n1'): HostFixture {
  const clock = new ManualClock()
  const lines: Record<string, unknown>[] = []
  const proposed: { plugin: string; command: unknown }[] = []
  const destination = {
    write: (line: string) => void lines.push(JSON.parse(line) as Record<string, unknown>),
  }
  const ports: HostPorts = {
    node: { id: node, dataDir: undefined },
    clock,
    store: () => ({}) as Store,
    applicationStore: {} as Store,
    space: () => ({}) as PluginSpace,
    stateFor: () => ({}) as never,
    authorize: () => Promise.resolve({ actor: undefined, whileAuthorized: (source) => source }),
    begin: () => undefined,
    lockDirectory: () => Promise.reject(new ConcordError('NOT_READY', 'no disk here')),
    endpoint: NO_ENDPOINT,
    contactMs: () => 0,
    figures: () => {
      throw new ConcordError('NOT_READY', 'no node here')
    },
    changes: () => {
      throw new ConcordError('NOT_READY', 'no change log here')
    },
    state: () => ({}) as WholeState,
    indexes: () => ({}) as PluginIndexes,
    sliceSettings: () => undefined,
    confirmEveryMember: async () => true,
    proposeSlice: (name, command) => {
      proposed.push({ plugin: name, command })
      return Promise.resolve({ proposed: proposed.length })
    },
  }
  const { log } = createLog({ node, destination })
  return { clock, ports, log, telemetry: createTelemetry(node), lines, proposed }
}

/** A complete definition, from the parts that matter for a test. */
export function plugin(
  name: string,
  setup: (ctx: Context<unknown, unknown>) => unknown = () => undefined,
  more: Partial<AnyDefinition> = {},
): AnyDefinition {
  const { name: _, ...rest } = more
  return checkDefinition({
    name,
    version: '1.0.0',
    apiVersion: 1,
    setup,
    ...rest,
  }) as unknown as AnyDefinition
}

export function hostOf(
  plugins: readonly AnyDefinition[],
  fixture: HostFixture = hostFixture(),
  more: Partial<HostOptions> = {},
): PluginHost {
  const { ports, log, telemetry } = fixture
  return new PluginHost({
    plugins: plugins.map((definition) => ({ definition, options: {} })),
    ports,
    log,
    telemetry,
    ...more,
  })
}

export function callRequest(key = 'k'): CallRequest {
  return {
    operation: 'put',
    access: [{ permission: 'write', key }],
    options: {},
    actor: undefined,
    credential: undefined,
    decidedBy: undefined,
    visible: undefined,
    caller: 'application',
  }
}

export function putRequest(value: unknown, key = 'k'): WriteRequest {
  return { ...callRequest(key), writes: [{ op: 'put', key, value }] }
}

export function readRequest(key = 'k'): ReadRequest {
  return { ...callRequest(key), key, revision: 1 }
}

/** An error that throws when it is inspected. */
export function unlookable(): Error {
  const refuse = (): never => {
    throw new Error('do not look')
  }
  return new Proxy(new Error(), { get: refuse, getPrototypeOf: refuse, ownKeys: refuse, has: refuse })
}
