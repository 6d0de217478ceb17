// A simulated node for plugins: a clock that the test controls, a log that it can read, and ports that record
// their calls. It has everything that a plugin host needs, without a real store.

import assert from 'node:assert/strict'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import { createTelemetry, type Telemetry } from '../../../core/telemetry.ts'
import { createLog } from '../../../runtime/open/node-log.ts'
import type { HostPorts } from '../../../core/host/context.ts'
import { type HostOptions, PluginHost } from '../../../core/host/host.ts'
import { type AnyDefinition, checkDefinition } from '../../../core/host/definition.ts'
import type { Context, Log, PluginIndexes, PluginSpace, Store, WholeState } from '../../../core/plugin.ts'
import type { Clock } from '../../../core/ports.ts'
import type { CallRequest, ReadRequest, WriteRequest } from '../../../core/api/hook-events.ts'
import { ampleMemory } from '../../support/result-memory.ts'

const NO_ENDPOINT = {
  refusal: undefined,
  memoryFor: ampleMemory,
  accept: (): never => {
    throw new Error('no connections here')
  },
}

interface Pending {
  readonly atMs: number
  readonly run: () => void
}

/** A clock that advances only when the test says so. */
export class ManualClock implements Clock {
  nowMs = 0
  readonly #pending = new Set<Pending>()

  monotonicMs(): number {
    return this.nowMs
  }

  wallMs(): number {
    return 1_764_000_000_000 + this.nowMs
  }

  after(delayMs: number, run: () => void): Pending {
    const timer = { atMs: this.nowMs + delayMs, run }
    this.#pending.add(timer)
    return timer
  }

  cancel(timer: unknown): void {
    this.#pending.delete(timer as Pending)
  }

  soon(run: () => void): void {
    this.after(0, run)
  }

  get pending(): number {
    return this.#pending.size
  }

  /** Runs due timers, in order. */
  advance(byMs: number): void {
    const endMs = this.nowMs + byMs
    for (;;) {
      const [next] = [...this.#pending].filter(({ atMs }) => atMs <= endMs).sort((a, b) => a.atMs - b.atMs)
      if (next === undefined) break
      this.#pending.delete(next)
      this.nowMs = next.atMs
      next.run()
    }
    this.nowMs = endMs
  }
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

/** Returns the error of a rejection, after checking its code and message. */
export async function fails(
  promise: Promise<unknown>,
  code: ErrorCode,
  message: RegExp,
): Promise<ConcordError> {
  const error = await promise.then(
    () => assert.fail('expected a rejection'),
    (reason: unknown) => reason,
  )
  assert.ok(ConcordError.is(error), String(error))
  assert.equal(error.code, code, error.message)
  assert.match(error.message, message)
  return error
}
