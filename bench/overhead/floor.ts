/** Starts the floor of a cluster: three processes of floor-member.ts. */
import { once } from 'node:events'
import { connect } from 'node:net'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect } from '../measure.ts'
import { freePorts, startServer } from '../servers.ts'
import { temporaryDirectory } from '../stores.ts'
import { frameOf, KIND, numberOf, onFrames } from './floor-frames.ts'

const MEMBER = fileURLToPath(new URL('./floor-member.ts', import.meta.url))

export interface Floor {
  readonly pids: readonly number[]
  /** Puts at the leader, by its Unix socket. Only one call may run at a time. */
  put(value: string): Promise<void>
}

export async function startFloor(stack: AsyncDisposableStack): Promise<Floor> {
  const [port] = await freePorts(1)
  const start = async (role: string): Promise<{ dir: string; pid: number }> => {
    const { dir } = stack.use(await temporaryDirectory())
    return {
      dir,
      pid: await startServer(stack, process.execPath, [MEMBER, role, dir, String(port)], /^ready$/m),
    }
  }
  const leader = await start('leader')
  const members = [leader, await start('follower'), await start('follower')]
  const socket = stack.adopt(connect(join(leader.dir, 'socket')), (each) => void each.destroy())
  await once(socket, 'connect')
  let answer: PromiseWithResolvers<number> | undefined
  onFrames(socket, (frame) => answer?.resolve(numberOf(frame)))
  socket.on('close', () => answer?.reject(new Error('the leader of the floor has closed its connection')))
  let sent = 0
  return {
    pids: members.map(({ pid }) => pid),
    async put(value) {
      answer = Promise.withResolvers()
      socket.write(frameOf(KIND.put, ++sent, value))
      const number = await answer.promise
      expect(number === sent, 'put at the floor', number)
    },
  }
}
