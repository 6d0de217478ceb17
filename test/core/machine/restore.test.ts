import assert from 'node:assert/strict'
import { suite, test } from 'node:test'

import { encodedOf, openStored } from '../../../core/codec/index.ts'
import {
  type RestorePlan,
  pluginSpace,
  restoreIn,
  restoring,
  scan,
  stateHash,
} from '../../../core/machine/index.ts'
import { addUse, memoryUseOfRecord, memoryUseOfSpace, noUse } from '../../../core/machine/memory-use.ts'
import type { Slice } from '../../../core/machine/index.ts'
import { Log, c, contents, dump, load, plain, snapshotBytes } from '../../support/machine.ts'

const PART_BYTES = 1000

/**
 * Puts the bytes of a snapshot into the space `backup`, in parts; returns the plan that restores all of it.
 */
function stage(
  log: Log,
  bytes: Buffer,
  more: Partial<RestorePlan> = {},
): { space: number; plan: RestorePlan } {
  const { space } = log.one(c.space('backup')) as { space: number }
  let parts = 0
  for (let at = 0; at < bytes.length; at += PART_BYTES) {
    log.commit(c.put(`r/${parts++}`, new Uint8Array(bytes.subarray(at, at + PART_BYTES)), { space }))
  }
  const plan = { staged: 'r/', parts, prefix: '', spaces: {}, clusterTime: 0, elapsedMs: 0, ...more }
  return { space, plan }
}

const records = (log: Log) =>
  [...scan(log.machine.users)].map((record) => plain(record) as Record<string, unknown>)

const refused = (result: unknown): string => (result as { refused: string }).refused

suite('a restore', () => {
  test('replaces the keys of an observing slice, which then sees the expiry of keys that are left out', () => {
    const counter: Slice = {
      name: 'counter',
      version: 1,
      apply: (space) => space.put('rule', 'set'),
      change: (space, { type }) => space.put(type, (space.get<number>(type) ?? 0) + 1),
    }
    const old = new Log([counter])
    old.commit(c.sliceRegister('counter', 1), c.slice(16, 1, 0), c.put('a', 1), c.put('b', 1, { ttlMs: 50 }))
    const restored = (applyVersion: number) => {
      const log = new Log([counter])
      log.commit(c.settings({ applyVersion }), c.sliceRegister('counter', 1), c.put('other', 1))
      const more = { spaces: { counter: 16 }, observers: ['counter'], clusterTime: 1000, elapsedMs: 50 }
      const { space, plan } = stage(log, snapshotBytes(old.machine), more)
      log.commit(c.restore(space, plan), c.put('later', 1))
      return Object.fromEntries(
        [...scan(pluginSpace(log.machine, 'counter')!)].map(({ key, value }) => [key, value]),
      )
    }
    assert.deepEqual(restored(5), { rule: 'set', put: 3, expire: 1 })
    assert.deepEqual(restored(4), { put: 3, delete: 1 })
  })

  test('keeps the settings of a slice, and configures its restored keys with them', () => {
    const rule: Slice = {
      name: 'rule',
      version: 1,
      apply: () => {},
      configure: (space, { settings }) => space.put('seen', [space.get('seen') ?? null, settings]),
    }
    const [old, log] = [new Log([rule]), new Log([rule])]
    old.commit(c.sliceConfigure('rule', 1, 'old'), c.put('a', 1))
    log.commit(c.sliceConfigure('rule', 1, 'new'))
    const { space, plan } = stage(log, snapshotBytes(old.machine), { spaces: { rule: 16 } })
    const revision = log.machine.revision + 1
    assert.deepEqual(log.one(c.restore(space, plan)), { removed: 0, restored: 1, expired: 0, revision })
    const [seen] = scan(pluginSpace(log.machine, 'rule')!)
    assert.deepEqual([openStored(seen!.value), seen!.revision], [[[null, 'old'], 'new'], revision])
  })

  test('replaces all keys at one revision, which is the next one', () => {
    const old = new Log()
    for (let i = 0; i < 1000; i++) old.commit(c.put(`k${i}`, { i, text: 'x'.repeat(i % 90) }))
    const bytes = snapshotBytes(old.machine)
    const log = new Log()
    log.commit(c.put('k1', 'later'), c.put('other', 1))
    const { space, plan } = stage(log, bytes)
    const { revision } = log.machine
    const result = log.one(c.restore(space, plan))
    assert.deepEqual(result, { removed: 2, restored: 1000, expired: 0, revision: revision + 1 })
    assert.deepEqual(contents(log.machine), contents(old.machine))
    for (const record of records(log)) {
      assert.deepEqual(
        [record['revision'], record['createRevision'], record['version']],
        [revision + 1, revision + 1, 1],
      )
    }
    assert.equal(pluginSpace(log.machine, 'backup')!.count, 0, 'the parts are deleted')
    assert.deepEqual(dump(load(snapshotBytes(log.machine))), dump(log.machine))
  })

  test('of all keys takes no steps for the old ones, and counts those that have not expired as removed', () => {
    const old = new Log()
    old.commit(c.put('k1', 'saved'))
    const restoredOver = (count: number) => {
      const log = new Log()
      const { space, plan } = stage(log, snapshotBytes(old.machine))
      for (let i = 0; i < count; i++) log.commit(c.put(`k${i}`, i, { ttlMs: i < 2 ? 50 : 51 }))
      const { machine } = log
      const data = new Log()
      data.commit(c.restore(space, plan))
      const entry = {
        ...data.entries[0]!,
        index: machine.appliedIndex + 1,
        clusterTime: machine.clusterTime + 50,
      }
      const under = restoring(machine, entry, restoreIn(entry.data)!)
      for (let steps = 0; ; steps++) {
        const { done, value } = under.next()
        if (done !== true) continue
        assert.deepEqual(contents(value.machine), { k1: 'saved' })
        return { steps, removed: (value.result as { removed: number }).removed }
      }
    }
    assert.deepEqual(restoredOver(1000), { steps: restoredOver(0).steps, removed: 998 })
  })

  test('finds the size of the old keys in the counters of their space, as it would by adding them up', () => {
    const log = new Log()
    for (const size of [10, 100_000, 11, 3000])
      log.commit(...['a', 'clé', '😀', `k${size}`].map((key) => c.put(key, 'x'.repeat(size))))
    log.commit(c.delete('k10'), c.increment('n', 1))
    const { users } = log.machine
    const sum = noUse()
    for (const { key, value } of scan(users)) addUse(sum, memoryUseOfRecord(key, encodedOf(value).bytes))
    assert.deepEqual(memoryUseOfSpace(users), sum)
  })

  test('gets a higher revision if the plan asks for it, within limits, once all members support that', () => {
    const old = new Log()
    old.commit(c.put('a', 1), c.put('b', 1))
    const bytes = snapshotBytes(old.machine)
    const restored = (revision: number | undefined, applyVersion = 3) => {
      const log = new Log()
      log.commit(c.settings({ applyVersion }))
      const { space, plan } = stage(log, bytes, { revision })
      const next = log.machine.revision + 1
      return { log, next, result: log.one(c.restore(space, plan)) as { revision: number } }
    }
    const { log, result } = restored(1_000_000)
    assert.equal(result.revision, 1_000_001)
    assert.deepEqual(
      records(log).map(({ revision }) => revision),
      [1_000_001, 1_000_001],
    )
    assert.equal((log.one(c.put('a', 2)) as { revision: number }).revision, 1_000_002)
    assert.equal(restored(2 ** 52).result.revision, 2 ** 52 + 1)
    for (const [revision, applyVersion] of [
      [undefined, 3],
      [1, 3],
      [-(2 ** 52), 3],
      [1_000_000, 2],
    ] as const) {
      const one = restored(revision, applyVersion)
      assert.equal(one.result.revision, one.next, `${revision}, ${applyVersion}`)
    }
    for (const revision of [2 ** 52 + 1, Number.MAX_SAFE_INTEGER, Infinity, 1.5]) {
      const one = restored(revision)
      assert.equal(refused(one.result), 'INVALID_ARGUMENT', `${revision}`)
      assert.equal(one.log.machine.revision, one.next - 1)
      assert.deepEqual(contents(one.log.machine), {})
    }
  })

  test('replaces only the keys under a prefix, and those of the named plugins', () => {
    const old = new Log()
    const first = old.one(c.space('first')) as { space: number }
    const second = old.one(c.space('second')) as { space: number }
    old.commit(c.put('a/1', 'old'), c.put('b/1', 'old'))
    old.commit(c.put('x', 'old', first), c.put('x', 'old', second))
    const log = new Log()
    log.commit(c.put('a/1', 'new'), c.put('a/2', 'new'), c.put('b/1', 'new'))
    const { space, plan } = stage(log, snapshotBytes(old.machine), {
      prefix: 'a/',
      spaces: { second: second.space },
    })
    assert.deepEqual(plain(log.commit(c.restore(space, plan)).results[0]), {
      ...{ removed: 2, restored: 1, expired: 0 },
      revision: log.machine.revision,
    })
    assert.deepEqual(contents(log.machine), { 'a/1': 'old', 'b/1': 'new' })
    assert.equal(pluginSpace(log.machine, 'first'), undefined)
    const [record] = scan(pluginSpace(log.machine, 'second')!)
    assert.deepEqual([record!.key, openStored(record!.value)], ['x', 'old'])
  })

  test('continues TTLs, and leaves out keys that have expired in the meantime', () => {
    const old = new Log()
    old.clusterTime = 50_000
    old.commit(c.put('short', 1, { ttlMs: 1000 }), c.put('long', 1, { ttlMs: 10_000 }), c.put('ever', 1))
    const log = new Log()
    log.clusterTime = 7000
    const { space, plan } = stage(log, snapshotBytes(old.machine), { clusterTime: 50_000, elapsedMs: 1000 })
    assert.equal((log.one(c.restore(space, plan)) as { expired: number }).expired, 1)
    assert.deepEqual(
      records(log).map(({ key, expiresAt }) => [key, expiresAt]),
      [
        ['ever', 0],
        ['long', 7000 + 9000],
      ],
    )
  })

  test('that is refused midway changes nothing', () => {
    const old = new Log()
    for (let i = 0; i < 200; i++) old.commit(c.put(`k${i}`, 'x'.repeat(50)))
    old.commit(c.put('large', 'x'.repeat(5000)))
    const bytes = snapshotBytes(old.machine)
    const log = new Log()
    log.commit(c.put('k1', 'stays'))
    const { space, plan } = stage(log, bytes)
    const before = contents(log.machine)
    log.commit(c.settings({ valueBytes: 1024 }))
    assert.equal(refused(log.one(c.restore(space, plan))), 'VALUE_TOO_LARGE')
    log.commit(c.settings({ valueBytes: 1024 * 1024 }))
    log.commit(c.put('r/3', new Uint8Array(PART_BYTES), { space }))
    assert.equal(refused(log.one(c.restore(space, plan))), 'CORRUPTED')
    log.commit(c.delete('r/3', { space }))
    assert.equal(refused(log.one(c.restore(space, plan))), 'INVALID_ARGUMENT')
    assert.equal(refused(log.one(c.restore(space, { staged: 1 } as never))), 'INVALID_ARGUMENT')
    assert.deepEqual(contents(log.machine), before)
  })

  test('is applied before the other commands of its entry, and once', () => {
    const old = new Log()
    old.commit(c.put('k', 'old'))
    const log = new Log()
    const { space, plan } = stage(log, snapshotBytes(old.machine))
    const { results } = log.commit(c.put('k', 'new'), c.restore(space, plan), c.restore(space, plan))
    assert.equal((results[1] as { restored: number }).restored, 1)
    assert.equal(refused(results[2]), 'INVALID_ARGUMENT')
    assert.deepEqual(contents(log.machine), { k: 'new' })
    assert.ok((results[0] as { revision: number }).revision > (results[1] as { revision: number }).revision)
  })

  test('is checked by slices that see changes, and reported to them', () => {
    const counter: Slice = {
      name: 'counter',
      version: 1,
      apply: () => undefined,
      change: (space, { type, key, value }) => {
        if (value === 'forbidden') return 'not this one'
        space.put('count', (space.get<number>('count') ?? 0) + (type === 'delete' ? -1 : 1))
        return key === '' ? 'never' : undefined
      },
    }
    const counted = (log: Log): unknown =>
      openStored([...scan(pluginSpace(log.machine, 'counter')!)][0]!.value)
    const old = new Log()
    for (let i = 0; i < 5; i++) old.commit(c.put(`k${i}`, i))
    const log = new Log([counter])
    log.commit(c.sliceRegister('counter', 1))
    log.commit(c.put('a', 1))
    log.commit(c.put('b', 1))
    const first = stage(log, snapshotBytes(old.machine))
    log.commit(c.restore(first.space, first.plan))
    assert.equal(counted(log), 5)
    old.commit(c.put('k9', 'forbidden'))
    const second = stage(log, snapshotBytes(old.machine))
    assert.equal(refused(log.one(c.restore(second.space, second.plan))), 'RULE_BROKEN')
    assert.equal(counted(log), 5)
  })

  test('shows readers the previous keys while it is under way', () => {
    const old = new Log()
    for (let i = 0; i < 3000; i++) old.commit(c.put(`k${i}`, i))
    const log = new Log()
    log.commit(c.put('k1', 'before'))
    const { space, plan } = stage(log, snapshotBytes(old.machine))
    const { machine } = log
    const data = new Log()
    data.commit(c.restore(space, plan))
    const entry = { ...data.entries[0]!, index: machine.appliedIndex + 1 }
    const hash = stateHash(machine)
    let steps = 0
    for (
      const under = restoring(machine, entry, restoreIn(entry.data)!);
      under.next().done !== true;
      steps++
    ) {
      assert.equal(stateHash(machine), hash)
    }
    assert.ok(steps > 20, `${steps} steps`)
    assert.deepEqual(contents(machine), { k1: 'before' })
  })
})
