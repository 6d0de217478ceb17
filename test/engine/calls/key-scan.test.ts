// A scan over an index reads one consistent state: the entries of the index and the values of the keys.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createBudget } from '../../../core/machine/index.ts'
import type { Slice } from '../../../core/machine/index.ts'
import type { IndexRange } from '../../../engine/plugin.ts'
import { KeyScan, type ScanParts } from '../../../engine/calls/scan/key-scan.ts'
import { Log, c } from '../../support/machine.ts'

const indexer: Slice = {
  name: 'indexer',
  version: 1,
  apply: ({ indexes }) => indexes.create('m', { prefix: '', paths: [['m']], unique: false, multi: false }),
}

const scanOf = (log: Pick<Log, 'machine'>, definition?: IndexRange['definition']): KeyScan<string> => {
  const parts = {
    log: Object.assign(log, {
      readPoint: async () => ({ clusterTime: 0 }),
    }),
    clock: { monotonicMs: () => 0, soon: queueMicrotask },
    admission: {
      admitOrRefresh: () => ({ request: {} }),
      recheck: (admitted: unknown) => admitted,
      values: { hasReadHookFor: () => false },
    },
    iterators: createBudget(1e6),
    plugin: 'indexer',
  } as unknown as ScanParts
  const index = { name: 'm', definition, members: [{ equal: ['it'] }] }
  const check = () =>
    ({ consistency: 'eventual', options: {} }) as ReturnType<ConstructorParameters<typeof KeyScan>[1]>
  return new KeyScan(parts, check, { index }, ({ key, value }) =>
    (value as { m: unknown }).m === 'it' ? key : undefined,
  )
}

test('a value that moves from one key to another during a scan is found exactly once', async () => {
  for (let turns = 0; turns < 30; turns++) {
    const log = new Log([indexer])
    log.one(c.sliceRegister('indexer', 1))
    log.one(c.slice(16, 1, {}))
    const pass = (from: string, to: string) =>
      log.one(
        c.batch([
          { op: 'put', key: from, value: { m: 'other' } },
          { op: 'put', key: to, value: { m: 'it' } },
        ]),
      )
    pass('a', 'b')
    while (!log.machine.indexes.get('indexer/m')!.list.catchUp(log.machine.users));
    const scan = scanOf(log)
    const found: string[] = []
    const reading = (async () => {
      for await (const page of scan) found.push(...page)
    })()
    for (let i = 0; i < turns; i++) await Promise.resolve()
    const { revision } = log.machine
    pass('b', 'a')
    await reading
    assert.equal(scan.found, 'all')
    assert.deepEqual(found, [scan.revision === revision ? 'b' : 'a'], `after ${turns} turns`)
  }
})

test('a scan stays consistent across a snapshot install', async () => {
  const withKeys = (...keys: readonly string[]): Log['machine'] => {
    const log = new Log([indexer])
    log.one(c.sliceRegister('indexer', 1))
    log.one(c.slice(16, 1, {}))
    for (const key of keys) log.one(c.put(key, { m: 'it' }))
    while (!log.machine.indexes.get('indexer/m')!.list.catchUp(log.machine.users));
    return log.machine
  }
  const found = new Set<string>()
  for (let turns = 0; turns < 30; turns++) {
    const log = { machine: withKeys('a', 'b', 'c') }
    const reading = (async () => {
      const keys: string[] = []
      for await (const page of scanOf(log)) keys.push(...page)
      return keys.join(' ')
    })()
    for (let i = 0; i < turns; i++) await Promise.resolve()
    log.machine = withKeys('x', 'c', 'b', 'y', 'z')
    found.add(await reading)
  }
  assert.deepEqual(found, new Set(['b c x y z', 'a b c']))
})

test('a scan does not use an index that has the same name and another definition', async () => {
  const log = new Log([indexer])
  log.one(c.sliceRegister('indexer', 1))
  log.one(c.slice(16, 1, {}))
  log.one(c.put('a', { m: 'it' }))
  while (!log.machine.indexes.get('indexer/m')!.list.catchUp(log.machine.users));
  const its = { prefix: '', paths: [['m']], multi: false }
  const others = [{ prefix: 'b' }, { paths: [['n']] }, { paths: [['m'], ['n']] }, { multi: true }]
  for (const definition of [its, ...others.map((other) => ({ ...its, ...other }))]) {
    const scan = scanOf(log, definition)
    const keys: string[] = []
    for await (const page of scan) keys.push(...page)
    assert.deepEqual(keys, ['a'])
    assert.equal(scan.found, definition === its ? 'all' : undefined)
  }
})
