// Frames are read from a stream in pieces of any size, refused before memory is allocated for them, and
// copied as little as possible.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import * as fc from 'fast-check'

import { MalformedError } from '../../../core/codec/bytes.ts'
import {
  PeerFrameReader,
  FrameWriter,
  HANDSHAKE_BYTES,
  KIND,
  MAGIC,
} from '../../../runtime/transport/frames.ts'

const written = (frames: FrameWriter, ...payloads: readonly Uint8Array[]): Buffer =>
  Buffer.concat([
    MAGIC,
    ...payloads.flatMap((payload) => frames.frame(KIND.call, (writer) => writer.bytes(payload)).pieces),
  ])

function readAll(reader: PeerFrameReader, stream: Buffer, cuts: readonly number[]): Buffer[] {
  const found: Buffer[] = []
  const ends = [...cuts.map((cut) => cut % (stream.length + 1)), stream.length].sort((a, b) => a - b)
  let from = 0
  for (const end of ends) {
    if (end > from) reader.push(stream.subarray(from, end))
    from = end
    for (let frame = reader.next(); frame !== undefined; frame = reader.next()) found.push(frame.payload)
  }
  return found
}

for (const checksums of [true, false]) {
  test(`frames are read back as written, wherever the stream was cut (checksums: ${checksums})`, async () => {
    const payload = fc.oneof(
      fc.uint8Array({ maxLength: 50 }),
      fc.uint8Array({ minLength: 3000, maxLength: 4000 }),
    )
    await fc.assert(
      fc.property(fc.array(payload), fc.array(fc.nat(), { maxLength: 20 }), (payloads, cuts) => {
        const stream = written(new FrameWriter(checksums), ...payloads)
        const found = readAll(new PeerFrameReader(checksums), stream, cuts)
        assert.deepEqual(
          found.map((each) => [...each]),
          payloads.map((each) => [...each]),
        )
      }),
      { numRuns: 200 },
    )
  })
}

test('large data is sent without a copy', () => {
  const data = Buffer.alloc(100_000, 7)
  const { pieces, bytes } = new FrameWriter(true).frame(KIND.message, (writer) => {
    writer.u8(1)
    writer.bytes(data)
    writer.u8(2)
  })
  assert.ok(pieces.includes(data))
  assert.equal(bytes, 9 + 1 + data.length + 1)
  const reader = new PeerFrameReader(true)
  reader.maxPayloadBytes = 1_000_000
  assert.deepEqual(readAll(reader, Buffer.concat([MAGIC, ...pieces]), [10, 50_000])[0]!.subarray(1, -1), data)
})

test('without TLS, a change of any single bit is detected', () => {
  const sound = written(new FrameWriter(true), Buffer.from('some bytes of a call'))
  for (let bit = MAGIC.length * 8; bit < sound.length * 8; bit++) {
    const stream = Buffer.from(sound)
    stream[bit >> 3]! ^= 1 << (bit & 7)
    const reader = new PeerFrameReader(true)
    try {
      // With an increased length the reader waits for more. A damaged frame is never accepted.
      assert.deepEqual(readAll(reader, stream, []), [])
    } catch (error) {
      assert.ok(error instanceof MalformedError, String(error))
    }
  }
})

test('H94: a length above the limit is refused when the header arrives, before the payload', () => {
  for (const length of [HANDSHAKE_BYTES + 1, 0x7fffffff, 0xffffffff]) {
    const header = Buffer.alloc(9)
    header.writeUInt32LE(length, 0)
    const reader = new PeerFrameReader(true)
    reader.push(Buffer.concat([MAGIC, header]))
    assert.throws(() => reader.next(), /expected a frame of at most 4096 bytes/)
  }
})

test('another protocol is refused at the first bytes, and the error names it', () => {
  const otherProtocols: readonly (readonly [Buffer, RegExp])[] = [
    [Buffer.from('160301020001', 'hex'), /speaks TLS/],
    [Buffer.from('GET / HTTP/1.1\r\n'), /speaks HTTP/],
    [Buffer.from('\0\0\0'), /does not speak the protocol/],
    [Buffer.from('CNCDLOG\n'), /does not speak the protocol/],
  ]
  for (const [bytes, expected] of otherProtocols) {
    const reader = new PeerFrameReader(true)
    reader.push(bytes)
    assert.throws(() => reader.next(), expected)
  }
})

test('a frame that failed to be written leaves no bytes in the next one', () => {
  const frames = new FrameWriter(true)
  const failing = () =>
    frames.frame(KIND.call, (writer) => {
      writer.bytes(Buffer.alloc(20_000))
      throw new Error('no')
    })
  assert.throws(failing, /no/)
  assert.deepEqual(readAll(new PeerFrameReader(true), written(frames, Buffer.from('x')), []), [
    Buffer.from('x'),
  ])
})
