// Truncated, changed and random commands: each gives a typed error or a result, and never anything else.

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { MalformedError } from '../../../core/codec/bytes.ts'
import {
  UnknownCommand,
  createMachine,
  decodeCommand,
  decodeCommands,
  stateHash,
} from '../../../core/machine/index.ts'
import { omitStacks } from '../../support/stacks.ts'
import { seeded, seededIntegers } from '../../support/seeds.ts'
import { c, encode, entryData, load, Log, snapshotBytes } from '../../support/machine.ts'
import { fuzzOnce, isTyped, samples } from './fuzz.ts'
import { commitAny, notes } from './workload.ts'

describe('commands', () => {
  test('are read back as written', () => {
    const commands = decodeCommands(entryData(samples))
    assert.equal(commands.length, samples.length)
    assert.deepEqual(new Set(commands.map(({ kind }) => kind)).size, 13)
    const put = decodeCommand(encode(samples[1]!))
    assert.ok(put.kind === 'put')
    assert.deepEqual([put.key, put.ttlMs, put.header.space, put.header.call], ['clé', 2.5, 16, 'call'])
    const txn = decodeCommand(encode(samples[6]!))
    assert.ok(txn.kind === 'txn')
    assert.deepEqual(txn.compares, [{ key: 'a', revision: 2 ** 53 - 1 }])
    assert.deepEqual([txn.success, txn.failure], [[{ op: 'get', key: 'a' }], [{ op: 'delete', key: 'a' }]])
  })

  test('that are cut short, or followed by more bytes, are malformed', (t) => {
    omitStacks(t)
    for (const sample of samples) {
      const bytes = encode(sample)
      for (let length = 0; length < bytes.length; length++) {
        assert.throws(() => decodeCommand(bytes.subarray(0, length)), isTyped)
      }
      assert.throws(() => decodeCommand(Buffer.concat([bytes, Buffer.from([0])])), MalformedError)
    }
  })

  test('with any byte changed are another command or a typed error', (t) => {
    omitStacks(t)
    for (const sample of samples) {
      const bytes = encode(sample)
      for (let at = 0; at < bytes.length; at++) {
        for (const value of [0, 1, 0x7f, 0x80, 0xff, bytes[at]! ^ 1, bytes[at]! ^ 0x10]) {
          const changed = Buffer.from(bytes)
          changed[at] = value
          try {
            decodeCommand(changed)
          } catch (error) {
            assert.ok(isTyped(error), `byte ${at} = ${value}: ${String(error)}`)
          }
        }
      }
    }
  })

  test('of random bytes are refused, without allocating more memory than they have', (t) => {
    omitStacks(t)
    const chance = seededIntegers(3)
    for (let i = 0; i < 20_000; i++) {
      const bytes = Buffer.from(Array.from({ length: chance(40) }, () => chance(256)))
      if (chance(2) === 0 && bytes.length > 3) bytes.set([1, chance(14), 1 << chance(6)])
      try {
        decodeCommand(bytes)
      } catch (error) {
        assert.ok(isTyped(error), `${bytes.toString('hex')}: ${String(error)}`)
      }
    }
  })

  test('H45: of an unknown kind are refused, and the error names the kind', () => {
    const bytes = Buffer.from(encode(c.put('a', 1)))
    bytes[1] = 200
    assert.throws(
      () => decodeCommand(bytes),
      (error) => error instanceof UnknownCommand && /kind 200/.test(error.message),
    )
  })

  const illFormed: readonly [string, number[]][] = [
    ['an empty key', [1, 2, 0, 0, 0]],
    ['a key of over 1024 bytes', [1, 2, 0, 0, 0x81, 0x08, ...Array<number>(1025).fill(97)]],
    ['a key that is not UTF-8', [1, 2, 0, 0, 1, 0xff]],
    ['a touch without a TTL', [1, 3, 0, 0, 1, 97]],
    ['a TTL of NaN', [1, 3, 16, 0, 0, 0, 0, 0, 0, 0, 0xf8, 0x7f, 1, 97]],
    ['a TTL of 0', [1, 3, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 97]],
    ['an increment by text', [1, 4, 0, 0, 1, 97, 0x10, 0x41, 97]],
    [
      'a batch that declares more operations than it has',
      [1, 5, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f, 5, 0, 1, 97],
    ],
    ['an operation with unknown flags', [1, 5, 0, 0, 1, 2, 1, 1, 97]],
  ]
  for (const [name, bytes] of illFormed) {
    test(`${name} is malformed`, () => {
      assert.throws(() => decodeCommand(Buffer.from(bytes)), MalformedError)
    })
  }
})

describe('H66: apply is total', () => {
  test('every decoded command has the same result on every node', (t) => {
    omitStacks(t)
    const chance = seededIntegers(12)
    const log = new Log([notes])
    for (let i = 0; i < 150; i++) commitAny(log, chance, 40)
    const fuzzer = seeded(12)
    let survivors = 0
    for (let i = 0; i < 8000; i++) if (!fuzzOnce(log, fuzzer)) survivors++
    assert.ok(survivors > 500, `${survivors} entries applied`)
    // Not decoded: a value may have a valid envelope and malformed contents.
    const snapshot = snapshotBytes(log.machine)
    const loaded = load(snapshot, [notes])
    assert.equal(stateHash(loaded), stateHash(log.machine))
    assert.ok(snapshotBytes(loaded).equals(snapshot))
  })

  test('an entry with one malformed command changes nothing', () => {
    const log = new Log()
    log.one(c.put('a', 1))
    const before = stateHash(log.machine)
    const data = Buffer.concat([entryData([c.put('b', 1), c.delete('a')]), Buffer.from([3, 1, 1, 0])])
    assert.throws(() => log.commitData(data), MalformedError)
    assert.equal(stateHash(log.machine), before)
  })

  test('a value with a valid envelope and malformed contents is stored unchanged', () => {
    // An object of which only the envelope is valid: decoding it fails, but the store continues.
    const broken = Buffer.from([1, 1, 0, 0, 1, 97, 0x11, 3, 0x10, 0xff, 0xff])
    const log = new Log()
    log.commitData(Buffer.concat([Buffer.from([broken.length]), broken]))
    assert.equal(log.machine.users.count, 1)
    assert.equal(stateHash(load(snapshotBytes(log.machine))), stateHash(log.machine))
    assert.notEqual(stateHash(createMachine()), stateHash(log.machine))
  })
})
