/** The operations of the store, and the operations and methods of the built-in plugins, from their declarations. */
import assert from 'node:assert/strict'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { storeOperations } from '../../../engine/calls/store/store-methods.ts'
import { builtins } from '../../../plugins/index.ts'
import type { Store } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import { builtinSamples } from '../contract/call-samples.ts'
import { type Sample, SAMPLES, type Scene } from './samples.ts'

const REMOVES_PERMISSIONS = 'It can remove rights, and any later write may depend on them.'
const CHANGES_MEMBERS = 'Raft allows one change of the members at a time.'

/** The operations that must stand alone, each with its reason. Being slow is not a reason. */
const STANDS_ALONE: Readonly<Record<string, string>> = {
  'tokens.revoke': REMOVES_PERMISSIONS,
  'tokens.rotate': REMOVES_PERMISSIONS,
  'tokens.grant': REMOVES_PERMISSIONS,
  'roles.update': REMOVES_PERMISSIONS,
  'roles.delete': REMOVES_PERMISSIONS,
  'roles.revoke': REMOVES_PERMISSIONS,
  'cluster.addMember': CHANGES_MEMBERS,
  'cluster.removeMember': CHANGES_MEMBERS,
  'cluster.promote': CHANGES_MEMBERS,
  'cluster.demote': CHANGES_MEMBERS,
  'cluster.leave': CHANGES_MEMBERS,
  'cluster.transferLeadership': 'No write is committed between two leaders.',
  'cluster.retire': 'It removes the whole slice of a plugin, which exists once.',
  'indexes.create unique': 'It is built by several commands, each of which depends on the one before.',
  'backup.create': 'It copies the whole store, and a node creates one backup at a time.',
  'backup.upload': 'A node accepts four uploads at a time, and the parts of each follow one another.',
  'backup.restore': 'It can replace any key, and a cluster runs one restore at a time.',
}

export interface TestedOperation extends Sample {
  /** The method of the store, such as `tokens.create`. */
  readonly name: string
  /** The name, followed by the form of the call if there are several. */
  readonly title: string
  readonly plugin: string | undefined
  readonly standsAlone: boolean
  readonly prepareCall: (db: Store, id: string, scene: Scene) => Promise<() => unknown>
}

interface Declared {
  readonly name: string
  readonly plugin?: string
  readonly isRead: boolean
}

const modules = await Promise.all(Object.values(builtins).map((load) => load()))
const definitions = modules.map(
  (module) => Object.values(module).find((one) => Object(one).apiVersion === 1) as AnyDefinition,
)

const declared: readonly Declared[] = [
  ...storeOperations.map(({ name, effect }) => ({ name, isRead: effect === 'read' })),
  { name: 'entries', isRead: true },
  ...definitions.flatMap(({ name: plugin, operations = {}, methods = {} }) => [
    ...Object.entries(operations).map(([name, { effect }]) => ({ name, plugin, isRead: effect === 'read' })),
    ...Object.keys(methods).map((name) => ({ name, plugin, isRead: false })),
  ]),
]

const contractSamples = await builtinSamples()

function preparationOf(
  name: string,
  { prepare, call, beginsEmpty }: Partial<Sample> = {},
): TestedOperation['prepareCall'] {
  if (prepare === undefined) {
    const sample = contractSamples.find((one) => one.name === name)
    assert.ok(sample, `${name} needs arguments in test/system/neighbours/samples.ts`)
    return async (db) => sample.prepare(db)
  }
  return async (db, id, scene) => {
    const given = await prepare(db, id, scene)
    return () => resultOf(call?.(db, id) ?? callByName(db, name, given), beginsEmpty ? 1 : 0)
  }
}

/** The result of a call; of a stream, the record with this index. */
async function resultOf(started: object, index: number): Promise<unknown> {
  if (!(Symbol.asyncIterator in started)) return started
  let at = 0
  for await (const record of started as AsyncIterable<unknown>) if (at++ === index) return record
  return undefined
}

export const operations: readonly TestedOperation[] = declared.flatMap(({ name, plugin, isRead }) =>
  [name, ...Object.keys(SAMPLES).filter((title) => title.startsWith(`${name} `))].map((title) => {
    const sample = SAMPLES[title]
    const prepareCall = preparationOf(name, sample)
    assert.ok(
      sample ?? isRead,
      `${title} may write, so it needs a check in test/system/neighbours/samples.ts`,
    )
    return {
      check: () => true,
      ...sample,
      name,
      title,
      plugin,
      prepareCall,
      standsAlone: name in STANDS_ALONE || title in STANDS_ALONE,
    }
  }),
)

for (const listed of Object.keys({ ...SAMPLES, ...STANDS_ALONE }))
  assert.ok(
    operations.some(({ title }) => title === listed),
    `${listed} is not declared`,
  )
