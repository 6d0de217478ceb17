/** What the rows for calls, routes and commands have in common: their form, their node, and a store that only records. */
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { type Context, definePlugin, operation, type Store } from '../../../engine/plugin.ts'
import {
  INVOKE,
  INVOKE_METHOD,
  INVOKE_PLUGIN,
  IS_BUILTIN_METHOD,
} from '../../../engine/calls/store/internal.ts'
import type { StoreOperation } from '../../../engine/calls/store/store-operation.ts'
import { StoreMethods } from '../../../engine/calls/store/store-methods.ts'
import type { Concord } from '../../../runtime/index.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { configWith } from '../rights/fixture.ts'

/** One mistake that a user can make in one call, route or command. */
export interface Row {
  /** Names the call, route or command, and then the mistake. */
  readonly title: string
  /** Makes the mistake. Resolves with undefined if the input was obeyed or refused, and otherwise with what happened. */
  fault(): Promise<string | undefined>
}

/** Has the wrong type for every field that has a type, because no field is a list of lists of booleans. */
export const WRONG: unknown = [[true]]

/** Stands for the operations of other authors. It has a field of each type, and one whose flag begins with `no-`. */
export const probeOperation = operation({
  summary: 'returns its input',
  effect: 'write',
  touches: () => [],
  access: [],
  input: {
    name: { type: 'string' },
    text: { type: 'string', optional: true },
    amount: { type: 'number', optional: true },
    ttl: { type: 'duration', optional: true },
    noCache: { type: 'boolean', optional: true },
    wide: { type: 'boolean', default: true },
    sizes: { type: 'array', items: { type: 'integer' }, optional: true },
    seats: { type: 'array', items: { type: 'object', fields: { row: { type: 'string' } } }, optional: true },
  },
  run: async ({ space }, input) => (await space.put('probed', true), input),
})

export interface Subject {
  readonly db: Concord
  /** A temporary directory. */
  readonly dir: string
  readonly dataDir: string
  /** A token with all permissions. */
  readonly token: string
  /** The context of the plugin `probe`. */
  readonly ctx: Pick<Context, 'routes' | 'space'>
}

/** Opens a node with every built-in plugin that has operations or routes, and with the plugin `probe`. */
export async function openSubject(t: TestContext): Promise<Subject> {
  const dir = await temporary(t)
  const dataDir = join(dir, 'data')
  let ctx: Subject['ctx'] | undefined
  const probe = definePlugin({
    name: 'probe',
    version: '1.0.0',
    apiVersion: 1,
    operations: { 'probe.echo': probeOperation },
    setup: (given) => void (ctx = given),
  })
  const more = { http: { port: 0 }, compression: true, prometheus: { listen: false }, probe: true }
  const { plugins } = configWith(undefined, more)
  const db = await fileNode(t, dir, { storage: { dir: dataDir, fsync: 'never' }, use: [probe], plugins })
  const { token } = await db.tokens.create({ name: 'inputs', roles: ['admin'] })
  return { db, dir, dataDir, token, ctx: ctx! }
}

/** Leaves out what differs between two equal calls, such as their signals, so that the texts can be compared. */
export const textOf = (input: unknown): string =>
  JSON.stringify(input, (name, found: unknown) => {
    if (name === 'signal') return undefined
    if (!isRecord(found)) return found
    return Object.fromEntries(Object.entries(found).toSorted(([a], [b]) => (a < b ? -1 : 1)))
  })

export const isRecord = (found: unknown): found is Record<string, unknown> =>
  typeof found === 'object' && found !== null && !Array.isArray(found)

/**
 * Returns a store that adds its first call to `calls` and then throws, so that a test sees the input that a route or a
 * command passes on, and nothing is changed.
 */
export function recordingStore(calls: unknown[]): Store {
  const record = (...call: unknown[]): never => {
    calls.push(call)
    throw new Error('the call was recorded')
  }
  const store: Store = Object.assign(Reflect.construct(StoreMethods, []) as Store, {
    [INVOKE]: ({ name }: StoreOperation, ...given: unknown[]) => record(name, ...given),
    [INVOKE_PLUGIN]: (name: string, _: unknown, input: unknown) => record(name, input),
    [INVOKE_METHOD]: () => undefined,
    [IS_BUILTIN_METHOD]: () => undefined,
    entries: (options: unknown) => record('entries', options),
    with: (defaults: unknown) => (calls.push(['with', defaults]), store),
  })
  return store
}
