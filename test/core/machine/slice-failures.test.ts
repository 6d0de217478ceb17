// A slice that fails: its command is undone and refused, and a replay repeats what happened the first time.
import assert from 'node:assert/strict'
import { suite, test } from 'node:test'

import {
  type IndexDefinition,
  type Machine,
  RecordedHistory,
  type Refused,
  type Slice,
  type SliceRecord,
  apply,
  createMachine,
  encodeSliceRecord,
  indexesOf,
  pluginSpace,
  scan,
  snapshotSource,
  stateHash,
} from '../../../core/machine/index.ts'
import { pick, seededIntegers } from '../../support/seeds.ts'
import { c, contents, dump, ended, load, Log, snapshotBytes } from '../../support/machine.ts'

const SPACE = 16
const UNIQUE: IndexDefinition = { prefix: '', paths: [[]], unique: true, multi: false }

type Step = readonly [
  what: 'put' | 'delete' | 'create' | 'drop' | 'build' | 'rebuild' | 'throw',
  name: string,
]

const scripted: Slice = {
  name: 'scripted',
  version: 1,
  apply(space, steps: readonly Step[], { index }) {
    return steps.map(([what, name]) => {
      if (what === 'throw') throw new Error('a bug')
      if (what === 'put') return space.put(name, 'v'.repeat((index * 997) % 6000))
      if (what === 'delete') return space.delete(name)
      if (what === 'create') return space.indexes.create(name, UNIQUE)
      return what === 'build' ? space.indexes.build(name, 2) : space.indexes[what](name)
    })
  },
}

function begun(...slices: Slice[]): Log {
  const log = new Log(slices)
  for (const { name } of slices) log.one(c.sliceRegister(name, 1))
  return log
}

const keysOf = (machine: Machine, plugin: string) =>
  Object.fromEntries([...scan(pluginSpace(machine, plugin)!)].map(({ key, value }) => [key, value]))

/** Counts the changes that it sees, and then fails for a bigint if `isBroken`. */
const counter = (name: string, isBroken: boolean): Slice => ({
  name,
  version: 1,
  apply: () => undefined,
  change(space, { value, previous }) {
    space.put('seen', (space.get<number>('seen') ?? 0) + 1)
    if (isBroken) JSON.stringify([value, previous])
    return undefined
  },
})

suite('a slice that fails', () => {
  test('leaves the state of a machine that never got the command, also in open snapshots', () => {
    for (let seed = 1; seed <= 12; seed++) {
      const chance = seededIntegers(seed)
      const [log, model] = [begun(scripted), begun(scripted)]
      const kinds = ['put', 'put', 'delete', 'create', 'drop', 'build', 'build', 'build', 'rebuild'] as const
      const steps = () =>
        Array.from({ length: chance(6) }, (): Step => [pick(chance, kinds), `k${chance(3)}`])
      let open: { source: ReturnType<typeof snapshotSource>; expected: Buffer } | undefined
      for (let round = 0; round < 150; round++) {
        log.clusterTime = model.clusterTime += 10
        const command = pick(chance, [
          c.slice(SPACE, 1, steps()),
          c.put(`user${chance(6)}`, chance(12)),
          c.put(`k${chance(3)}`, 1, { space: SPACE, ttlMs: 25 }),
        ])
        const failing = c.slice(SPACE, 1, [...steps(), ['throw', '']], { requestId: `r${round}` })
        const [applied, expected] = [log.commit(failing, command), model.commit(command)]
        assert.equal((applied.results[0] as Refused).refused, 'PLUGIN_FAILED')
        assert.deepEqual(applied.results[1], expected.results[0], `seed ${seed}, round ${round}`)
        assert.deepEqual(applied.changes, expected.changes)
        assert.equal(stateHash(log.machine), stateHash(model.machine))
        assert.deepEqual(indexesOf(log.machine, 'scripted'), indexesOf(model.machine, 'scripted'))
        if (round % 10 !== 0) continue
        if (open !== undefined) assert.ok(drained(open.source).equals(open.expected))
        open = { source: snapshotSource(log.machine), expected: snapshotBytes(model.machine) }
      }
      open?.source.close()
      assert.deepEqual(dump(load(snapshotBytes(log.machine), [scripted])), dump(model.machine))
    }
  })

  test('in change refuses the whole command, with the writes of all slices', () => {
    const log = begun(counter('sound', false), counter('broken', true))
    const { revision } = log.machine
    const ops = [1, 2n].map((value, at) => ({ op: 'put', key: `k${at}`, value }) as const)
    assert.deepEqual(log.one(c.batch(ops)), {
      refused: 'PLUGIN_FAILED',
      details: {
        plugin: 'broken',
        step: 'change',
        key: 'k1',
        why: 'plugin "broken": change of the key "k1" threw an error: Do not know how to serialize a BigInt',
      },
    })
    assert.deepEqual(log.one(c.put('next', 1)), { revision: revision + 1 })
    assert.deepEqual(contents(log.machine), { next: 1 })
    assert.deepEqual(
      [keysOf(log.machine, 'sound'), keysOf(log.machine, 'broken')],
      [{ seen: 1 }, { seen: 1 }],
    )
  })

  test('does not keep a key from expiring, and its writes for that expiry are dropped', () => {
    const log = new Log([counter('broken', true)])
    log.commit(c.put('big', 1n, { ttlMs: 5 }), c.put('small', 1, { ttlMs: 5 }), c.sliceRegister('broken', 1))
    log.clusterTime += 5
    const due = ['big', 'small'].map((key) => ({ space: 0, key }))
    const { results, sliceFailures } = log.commit(c.expire(1, due))
    assert.deepEqual(results, [{ expired: 2, revision: log.machine.revision }])
    assert.deepEqual(
      sliceFailures!.map(({ step, key }) => [step, key]),
      [['expire', 'big']],
    )
    assert.deepEqual([contents(log.machine), keysOf(log.machine, 'broken')], [{}, { seen: 1 }])
  })

  test('is contained whatever it throws, and whatever it gives to its space', () => {
    const revoked = Proxy.revocable({}, {})
    revoked.revoke()
    const raise = (thrown: unknown) => (): never => {
      throw thrown
    }
    const bugs: readonly (readonly [Slice['apply'], RegExp])[] = [
      [raise(revoked.proxy), /cannot be read/],
      [raise(undefined), /threw an error: undefined/],
      [raise('x'.repeat(100_000)), /^.{400,600}$/],
      [(space) => space.put('', 1), /key/],
      [(space) => space.put('k'.repeat(1025), 1), /1024/],
      [(space) => space.put('k', () => 1), /function/],
      [(space) => space.put('k', 'x'.repeat(2 ** 21)), /1048576/],
      [(space) => space.delete(undefined as never), /threw an error/],
      [(space) => space.indexes.create('i', { ...UNIQUE, prefix: undefined as never }), /prefix: found/],
      [(space) => space.indexes.create('i', { ...UNIQUE, paths: [[null as never]] }), /paths: found/],
      [(space) => space.indexes.create('\ud800', UNIQUE), /name: found/],
    ]
    for (const [bug, why] of bugs) {
      const log = begun({ name: 'odd', version: 1, apply: (...all) => (all[0].put('a', 1), bug(...all)) })
      assert.match(String((log.one(c.slice(SPACE, 1, 0)) as Refused).details['why']), why)
      assert.deepEqual(keysOf(load(snapshotBytes(log.machine), [scriptedAs('odd')]), 'odd'), {})
    }
  })
})

suite('a replay', () => {
  const record = (fields: SliceRecord) => (writer: Parameters<typeof encodeSliceRecord>[0]) =>
    encodeSliceRecord(writer, fields)

  function replayed(log: Log, slice: Slice, self = 'n1', hasAppliedAll = false, lastFailure = ''): Machine {
    const history = new RecordedHistory(self)
    ended(history.read(log.entries, hasAppliedAll, lastFailure))
    const machine = createMachine([slice])
    for (const entry of log.entries) apply(machine, entry, false, undefined, undefined, history)
    return machine
  }

  test('repeats the recorded failures of its own member with code that no longer fails', () => {
    const log = new Log([counter('rule', true)])
    log.commit(c.put('old', 1n, { ttlMs: 5 }), c.sliceRegister('rule', 1))
    log.clusterTime += 5
    const { sliceFailures } = log.commit(c.put('a', 1), c.put('b', 2n), c.put('old', 3))
    log.commit(record({ member: 'n1', from: 1, through: 2, failures: sliceFailures! }))
    assert.equal(stateHash(replayed(log, counter('rule', false))), stateHash(log.machine))
    assert.equal(stateHash(replayed(log, counter('rule', true), 'n2')), stateHash(log.machine))
    assert.equal(contents(replayed(log, counter('rule', false), 'n2'))['b'], 2n)
  })

  test('knows which entries the records cover, in whatever order they overlap', () => {
    for (let seed = 1; seed <= 50; seed++) {
      const chance = seededIntegers(seed)
      const log = new Log()
      const covered = Array.from({ length: 60 }, () => false)
      for (let n = 0; n < 12; n++) {
        const from = 1 + chance(50)
        const through = from + chance(6)
        log.commit(record({ member: `n${chance(3)}`, from, through, failures: [] }))
        covered.fill(true, from, through + 1)
      }
      const history = new RecordedHistory('n1')
      ended(history.read(log.entries, false))
      assert.deepEqual(
        covered.map((_, index) => history.covers(index)),
        covered,
        `seed ${seed}`,
      )
    }
  })

  test('stops at a failure in an entry that is known to have succeeded', () => {
    const stops = { code: 'PLUGIN_FAILED', message: /BigInt. This entry was applied without an error before/ }
    const written = (...later: ((log: Log) => unknown)[]): Log => {
      const log = begun(counter('rule', false))
      log.commit(c.put('b', 2n))
      for (const step of later) step(log)
      return log
    }
    const put = (log: Log) => log.commit(c.put('a', 1))
    const broken = counter('rule', true)
    const recorded = written((log) => log.commit(record({ member: 'n2', from: 1, through: 2, failures: [] })))
    assert.throws(() => replayed(recorded, broken), stops)
    // Logs of versions without records.
    assert.throws(() => replayed(written(), broken, 'n1', true), stops)
    assert.throws(
      () =>
        replayed(
          written((log) => log.term++, put),
          broken,
        ),
      stops,
    )
    assert.throws(
      () =>
        replayed(
          written((log) => (log.clusterTime += 10_001), put),
          broken,
        ),
      stops,
    )
    const stuck = written(
      put,
      (log) => log.term++,
      (log) => log.commitData(new Uint8Array(), 'noop'),
    )
    assert.deepEqual(contents(replayed(stuck, broken)), { a: 1 })
    put(stuck)
    assert.deepEqual(contents(replayed(stuck, broken, 'n1', false, 'entry 2: plugin "rule": …')), { a: 1 })
  })
})

const scriptedAs = (name: string): Slice => ({ ...scripted, name })

function drained(source: ReturnType<typeof snapshotSource>): Buffer {
  const chunks: Buffer[] = []
  for (let chunk = source.next(65_536); chunk !== undefined; chunk = source.next(65_536))
    chunks.push(Buffer.from(chunk))
  return Buffer.concat(chunks)
}
