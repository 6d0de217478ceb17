// The headers of commands: an entry often repeats the previous one, which is then neither written nor read
// field by field.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Writer } from '../../../core/codec/bytes.ts'
import {
  appendCommand,
  decodeCommand,
  decodeCommands,
  encodeDelete,
  encodePut,
  type Header,
  sharedHeader,
} from '../../../core/machine/index.ts'
import type { Command } from '../../../core/machine/commands/command.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'

const anyHeader = (chance: RandomInteger): Header => ({
  space: pick(chance, [0, 0, 7, 300]),
  actor: pick(chance, [undefined, 'token:a', 'token:b', 'token:é']),
  permissions: pick(chance, [
    undefined,
    ...[1, 2, 300].map((revision) => ({ space: 9, key: 'epoch', revision })),
  ]),
  guard: pick(chance, [
    undefined,
    ...[1, 300].map((createRevision) => ({ key: 'lock', createRevision })),
    { key: 'lock', createRevision: 1, outerGuards: [{ key: 'leader', createRevision: 2 }] },
  ]),
  requestId: chance(8) === 0 ? 'r1' : undefined,
  trace: chance(8) === 0 ? '00-aa-bb-01' : undefined,
})

function encoded(header: Header, chance: RandomInteger): Uint8Array {
  const writer = new Writer()
  if (chance(4) === 0) encodeDelete(writer, header, 'k')
  else encodePut(writer, header, pick(chance, ['k', 'token:a']), 1, chance(2) === 0 ? undefined : 5, 100)
  return writer.take()
}

/** Everything except the value, which is a view of the entry. */
const about = (command: Command): object => ({ ...command, value: undefined })

test('a command is decoded the same alone and in an entry, whatever precedes it', () => {
  let repeated = 0
  for (let seed = 1; seed <= 200; seed++) {
    const chance = seededIntegers(seed)
    const headers = Array.from({ length: 3 }, () => anyHeader(chance))
    const commands = Array.from({ length: 20 }, () => encoded(pick(chance, headers), chance))
    const entry = new Writer()
    for (const command of commands) appendCommand(entry, command)
    const read = decodeCommands(entry.take())
    assert.deepEqual(read.map(about), commands.map(decodeCommand).map(about), `seed ${seed}`)
    repeated += read.filter(({ header }, at) => header.actor && header === read[at - 1]?.header).length
  }
  assert.ok(repeated > 100, `${repeated} headers were the one before`)
})

test('a shared header is written like any other', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const header = anyHeader(seededIntegers(seed))
    assert.deepEqual(
      encoded(sharedHeader(header), seededIntegers(seed)),
      encoded(header, seededIntegers(seed)),
    )
  }
})
