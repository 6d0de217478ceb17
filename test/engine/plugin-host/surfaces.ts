/** A node with a plugin that has operations, and all ways to call them. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { type Concord, type Config, connect } from '../../../runtime/index.ts'
import { type AnyDefinition, checkDefinition } from '../../../engine/plugin-host/definition.ts'
import { operation } from '../../../engine/plugin.ts'
import type { Operation } from '../../../engine/plugin-host/operations/operation.ts'
import { isOrdered } from '../../../engine/plugin-host/operations/operation-order.ts'
import { commands, type Run } from '../../support/cli/command.ts'
import { type Api, apiOf } from '../../support/http-api.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

type Method = (input?: unknown, options?: object) => Promise<unknown>

/** A store with operations that the compiler does not know. */
export type AnyStore = Record<string, Method> & Record<string, Record<string, Method>>

export const any = (store: unknown): AnyStore => store as AnyStore

/** Calls an operation by its name, such as `orders.place`, on any store. */
export function call(store: unknown, name: string, input?: unknown, ...options: [object?]): Promise<unknown> {
  const [first = '', second] = name.split('.')
  const found = any(store)
  return second === undefined ? found[first]!(input, ...options) : found[first]![second]!(input, ...options)
}

/** The records of a stream. */
export async function all<T>(records: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const record of records) found.push(record)
  return found
}

export interface Surfaces {
  readonly db: Concord
  readonly api: Api
  readonly byDirectory: unknown
  readonly byUrl: unknown
  readonly concord: Run
}

/** @param token of all surfaces but the store in this process, created when the node runs. */
export async function surfaces(
  t: TestContext,
  module: URL,
  definition: AnyDefinition,
  plugins: object = {},
  tokenOf: (db: Concord) => Promise<string | undefined> = async () => undefined,
): Promise<Surfaces> {
  const cwd = await temporary(t)
  const config = { [definition.name]: true, http: { port: 0 }, ...plugins }
  await writeFile(
    join(cwd, 'concord.config.mjs'),
    `import { ${definition.name} } from ${JSON.stringify(module.href)}
export default { use: [${definition.name}], plugins: ${JSON.stringify(config)} }`,
  )
  const db = await fileNode(t, cwd, { use: [definition], plugins: config })
  const token = await tokenOf(db)
  const api = apiOf(db)
  const byDirectory = await connect(join(cwd, 'data'), { token })
  atEnd(t, () => byDirectory.close())
  const byUrl = await connect(api.url, { token })
  atEnd(t, () => byUrl.close())
  const run = commands(t, cwd)
  const env = token === undefined ? {} : { CONCORD_TOKEN: token }
  const concord: Run = (args, options) => run(args, { ...options, env: { ...env, ...options?.env } })
  return { db, api, byDirectory, byUrl, concord }
}

/** A plugin with these operations, also with some that the types would not allow. */
export function pluginOf(operations: Readonly<Record<string, object>>, name = 'sample', more: object = {}) {
  return checkDefinition({
    name,
    version: '1.0.0',
    apiVersion: 1,
    operations,
    setup() {},
    ...more,
  }) as unknown as AnyDefinition
}

/** An operation that reads and is public, unless the test says otherwise. One that writes touches all keys by default. */
export function declared(more: object): Operation {
  const fields = {
    summary: 'for a test',
    access: 'public',
    effect: 'read',
    run: () => null,
    ...more,
  } as const
  return operation({ ...(isOrdered(fields) && { touches: 'all' }), ...fields } as never)
}

/** A node in memory with a plugin of these operations. */
export async function nodeWith(
  t: TestContext,
  operations: Readonly<Record<string, object>>,
  config: Config = {},
): Promise<Concord> {
  const { use = [], plugins = {}, ...rest } = config
  const sample = pluginOf(operations)
  return memoryNode(t, { use: [sample, ...use], plugins: { sample: true, ...plugins }, ...rest } as Config)
}
