/** A file of the simulated disk: what the process sees, and what is left of it after a power loss. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Inode } from '../../../runtime/testing/inode.ts'

/** Random numbers with which no unsynced data survives. */
const nothing = (): number => 0
/** Random numbers with which all of it survives, within the synced size. */
const all = (): number => 0.99

const text = (file: Inode): string => file.live.toString()
const put = (file: Inode, what: string, position: number): void => file.put(Buffer.from(what), position)

test('unsynced data is visible, and gone after a power loss', () => {
  const file = new Inode()
  put(file, 'aaaa', 0)
  file.sync()
  put(file, 'bb', 1)
  assert.equal(text(file), 'abba')
  assert.equal(text(file.afterPowerLoss(nothing)), 'aaaa')
  assert.equal(text(file.afterPowerLoss(all)), 'abba')
  assert.equal(text(file), 'abba')
})

test('unsynced writes to a recovered or pre-existing file are lost too', () => {
  const before = new Inode()
  put(before, 'aaaa', 0)
  before.sync()
  for (const file of [before.afterPowerLoss(nothing), Inode.of(Buffer.from('aaaa'))]) {
    put(file, 'bb', 1)
    assert.equal(text(file), 'abba')
    assert.equal(text(file.afterPowerLoss(nothing)), 'aaaa')
    file.sync()
    assert.equal(text(file.afterPowerLoss(nothing)), 'abba')
  }
  assert.equal(text(before), 'aaaa')
})

test('a file written in pieces contains all of them, and zeros where it was truncated and extended', () => {
  const file = new Inode()
  const piece = 'x'.repeat(700)
  for (let n = 0; n < 5; n++) {
    put(file, piece, n * 700)
    if (n % 2 === 0) file.sync()
  }
  assert.equal(text(file), piece.repeat(5))
  const copy = file.afterPowerLoss(nothing)
  file.resize(1000)
  file.sync()
  file.resize(1500)
  assert.equal(text(file), piece.repeat(2).slice(0, 1000) + '\0'.repeat(500))
  file.sync()
  assert.equal(text(file.afterPowerLoss(nothing)), text(file))
  assert.equal(text(copy), piece.repeat(5))
})
