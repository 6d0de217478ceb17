/** The messages of the floor of a cluster. Each has a fixed size: its kind, the number of its put, and a value. */
import type { Socket } from 'node:net'

export const FRAME_BYTES = 128
export const KIND = { put: 1, append: 2, stored: 3, answer: 4, heartbeat: 5, alive: 6 } as const

const NUMBER_AT = 4
const VALUE_AT = 8

export function frameOf(kind: number, number = 0, value = ''): Buffer {
  const frame = Buffer.alloc(FRAME_BYTES)
  frame[0] = kind
  frame.writeUInt32LE(number, NUMBER_AT)
  frame.write(value, VALUE_AT, 'latin1')
  return frame
}

export const numberOf = (frame: Buffer): number => frame.readUInt32LE(NUMBER_AT)

export function onFrames(socket: Socket, handle: (frame: Buffer) => void): void {
  let rest: Buffer = Buffer.alloc(0)
  socket.on('data', (chunk: Buffer) => {
    rest = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    for (; rest.length >= FRAME_BYTES; rest = rest.subarray(FRAME_BYTES))
      handle(rest.subarray(0, FRAME_BYTES))
  })
  // The members are killed one after the other, which resets the connections of the rest.
  socket.on('error', () => {})
}
