// Loaded by every process of the tests under Wine. Wine 8 lacks the socket option TCP_KEEPIDLE, so a connection fails if it
// asks for keep-alive before it is established, as those of `fetch` do. Afterwards Node.js ignores the refusal.

import { Socket } from 'node:net'

const setKeepAlive = Reflect.get(Socket.prototype, 'setKeepAlive')

Socket.prototype.setKeepAlive = function (this: Socket, ...args: unknown[]): Socket {
  const set = (): Socket => Reflect.apply(setKeepAlive, this, args) as Socket
  return this.pending ? this.once('connect', set) : set()
}
