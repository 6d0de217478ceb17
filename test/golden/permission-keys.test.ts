// A command whose permissions depend on several keys keeps its bytes, because it stays in logs.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Writer } from '../../core/codec/bytes.ts'
import { decodeCommand, encodePut, largeValuesIn } from '../../core/machine/index.ts'

const COMMAND = Buffer.from(
  '010120000100010565706f6368070663757266657706636c6f736564000161104576616c7565',
  'hex',
)
const permissions = {
  space: 1,
  key: 'epoch',
  revision: 7,
  otherKeys: [{ plugin: 'curfew', key: 'closed', revision: 0 }],
}

test('a put that depends on the keys of two plugins is read and written with the same bytes', () => {
  assert.deepEqual(decodeCommand(COMMAND).header.permissions, permissions)
  assert.equal(largeValuesIn(COMMAND, 0, COMMAND.length, 1).length, 1)
  const writer = new Writer()
  encodePut(writer, { space: 0, permissions }, 'a', 'value', undefined, 1024)
  assert.deepEqual(Buffer.from(writer.take()), COMMAND)
})
