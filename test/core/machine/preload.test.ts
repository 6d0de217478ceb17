// Among many keys, the records of several commands are loaded together before they are applied. That must not change
// any result: the same commands are also applied one by one, where nothing is loaded ahead.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { c, type Encode, Log, plain } from '../../support/machine.ts'

const KEYS = 9000
const nameOf = (number: number): string => (number % 3 === 0 ? `ключ:${number}` : `key:${number}`)

function anyValue(chance: RandomInteger): unknown {
  const length = pick(chance, [0, 10, 100, 300, 3000, 5000])
  return pick(chance, [length, 'x'.repeat(length), { text: 'é'.repeat(length) }])
}

function anyCommand(chance: RandomInteger): Encode {
  // A part of them does not exist.
  const key = nameOf(chance(KEYS + 500))
  const value = anyValue(chance)
  const others = Array.from({ length: 40 }, () => ({ op: 'delete', key: nameOf(chance(KEYS)) }) as const)
  return pick(chance, [
    c.put(key, value),
    c.put(key, value),
    c.put(key, value, { ttlMs: 5 }),
    c.delete(key),
    c.touch(key, 100),
    c.increment(key),
    c.batch([{ op: 'put', key, value }, ...others.slice(chance(40))]),
    c.txn([{ key, revision: 0 }], [{ op: 'put', key, value }], others),
  ])
}

test('commands have the same results in a large entry as one by one', () => {
  const chance = seededIntegers(1)
  const together = new Log()
  const alone = new Log()
  const first = Array.from({ length: KEYS }, (_, at) => c.put(nameOf(at), at))
  together.commit(...first)
  for (const command of first) alone.commit(command)
  for (let round = 0; round < 40; round++) {
    together.clusterTime = alone.clusterTime += 1
    const commands = Array.from({ length: 1 + chance(100) }, () => anyCommand(chance))
    const results = commands.flatMap((command) => alone.commit(command).results)
    assert.deepEqual(plain(together.commit(...commands).results), plain(results))
  }
  const hashes = [together, alone].map(({ machine: { users } }) => [users.count, users.hashA, users.hashB])
  assert.deepEqual(hashes[0], hashes[1])
})
