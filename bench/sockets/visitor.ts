/** A Socket.IO client with the headers and cookies of a browser. */
import { randomBytes } from 'node:crypto'
import { io, type Socket } from 'socket.io-client'

const TIMEOUT_MS = 120_000
const HEADERS = {
  'user-agent':
    'Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36',
  'accept-encoding': 'gzip, deflate, br, zstd',
  'accept-language': 'en-US,en;q=0.9',
  'cache-control': 'no-cache',
  pragma: 'no-cache',
  origin: 'https://app.example.com',
}

export interface Visitor {
  readonly socket: Socket
  readonly room: string
  /** The numbers of its events, in the order of arrival. */
  readonly received: number[]
}

export async function visit(
  stack: AsyncDisposableStack,
  port: number,
  user: number,
  room: string,
): Promise<Visitor> {
  const cookie = ['session', 'consent', 'analytics']
    .map((name) => `${name}=${randomBytes(150).toString('base64url')}`)
    .join('; ')
  const socket = io(`http://127.0.0.1:${port}`, {
    transports: ['websocket'],
    forceNew: true,
    reconnection: false,
    timeout: TIMEOUT_MS,
    extraHeaders: { ...HEADERS, cookie },
    auth: { user, room },
  })
  stack.defer(() => void socket.disconnect())
  const received: number[] = []
  socket.on('news', ({ number }: { number: number }) => received.push(number))
  await next(socket, 'welcome')
  return { socket, room, received }
}

/** Rejects if the connection fails or ends first, or after two minutes. */
export function next(socket: Socket, event: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const fail = (cause: unknown): void => reject(new Error(`a client got no ${event}`, { cause }))
    const timer = setTimeout(fail, TIMEOUT_MS, 'timeout').unref()
    socket.once('connect_error', fail).once('disconnect', fail)
    socket.once(event, () => {
      clearTimeout(timer)
      socket.off('connect_error', fail).off('disconnect', fail)
      resolve()
    })
  })
}
