/**
 * The mark by which a follower recognises an entry that it has forwarded: a last command with the number of its call.
 *
 * A mark changes no state. It is encoded as a `hashes` command with index 0 and no hashes. The number is in the place of
 * the count of voters.
 */
import { Writer } from '../../codec/bytes.ts'
import { KIND, KIND_AT } from './command.ts'
import { appendCommand, encodeHashes } from './encode.ts'

/** Every number of a call takes eight bytes, so all marks have one length. */
const LOWEST_NUMBER = 2 ** 49
const NUMBER_AT = 5
const MARK_BYTES = 14

/**
 * The number of the first call of a run; the later ones count up from it. Two runs practically never share a number.
 *
 * @param runId from `Entropy.id`.
 */
export const firstCallNumber = (runId: string): number =>
  LOWEST_NUMBER + Buffer.from(runId, 'base64url').readUIntBE(0, 6) * 16

/** The bytes to append to the data of an entry. */
export function forwardMark(callNumber: number): Uint8Array {
  const command = new Writer(MARK_BYTES)
  encodeHashes(command, { index: 0, voters: callNumber, hashes: [] })
  const mark = new Writer(MARK_BYTES + 1)
  appendCommand(mark, command.take())
  return mark.take()
}

/** Whether the encoded command of `bytes` bytes at `from` is a mark. Other `hashes` commands of that length have few voters. */
export const isForwardMark = (data: Uint8Array, from: number, bytes: number): boolean =>
  bytes === MARK_BYTES && data[from + KIND_AT] === KIND.hashes && data[from + NUMBER_AT]! >= 0x80
