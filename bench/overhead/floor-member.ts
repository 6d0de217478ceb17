/**
 * One process of the floor of a cluster: replication without a store, elections or recovery. The leader is fixed. It answers a
 * put when it and one follower have the frame on disk, and sends a heartbeat every 50 ms, which the followers answer.
 *
 * Arguments: `leader` or `follower`, the member's directory, and the leader's port. Prints `ready` when it has started.
 */
import { constants, openSync, writeSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { FRAME_BYTES, frameOf, KIND, numberOf, onFrames } from './floor-frames.ts'

const HEARTBEAT_MS = 50
const FOLLOWERS = 2
const LOG_BYTES = 4 * 2 ** 20

const [role, dir, port] = process.argv.slice(2) as [string, string, string]
const address = { host: '127.0.0.1', port: Number(port) }

// The log is a prewritten ring, opened with O_DSYNC: one system call makes a frame durable, and no metadata changes.
const log = openSync(join(dir, 'log'), constants.O_CREAT | constants.O_WRONLY | constants.O_DSYNC)
writeSync(log, Buffer.alloc(LOG_BYTES))
let position = 0

function store(frame: Buffer): void {
  writeSync(log, frame, 0, FRAME_BYTES, position)
  position = (position + FRAME_BYTES) % LOG_BYTES
}

function lead(): void {
  const followers: Socket[] = []
  const callers = new Map<number, Socket>()
  const broadcast = (frame: Buffer): void => followers.forEach((follower) => follower.write(frame))
  const forCallers = createServer((caller) =>
    onFrames(caller, (frame) => {
      frame[0] = KIND.append
      broadcast(frame)
      store(frame)
      callers.set(numberOf(frame), caller)
    }),
  )
  const forFollowers = createServer({ noDelay: true }, (follower) => {
    onFrames(follower, (frame) => {
      if (frame[0] !== KIND.stored) return
      const number = numberOf(frame)
      callers.get(number)?.write(frameOf(KIND.answer, number))
      callers.delete(number)
    })
    if (followers.push(follower) === FOLLOWERS) setInterval(broadcast, HEARTBEAT_MS, frameOf(KIND.heartbeat))
  })
  forCallers.listen(join(dir, 'socket'), () => forFollowers.listen(address, () => console.log('ready')))
}

function follow(): void {
  const leader = connect({ ...address, noDelay: true }, () => console.log('ready'))
  onFrames(leader, (frame) => {
    if (frame[0] === KIND.append) store(frame)
    leader.write(frameOf(frame[0] === KIND.append ? KIND.stored : KIND.alive, numberOf(frame)))
  })
}

if (role === 'leader') lead()
else follow()
