import type { Socket } from 'node:net'

/**
 * Resets the connection, or closes it if it is connecting or ending. Node.js never closes the descriptor of a socket that is
 * reset then, and the process spins at its exit.
 */
export function resetSocket(socket: Socket): void {
  if (socket.connecting || socket.writableEnded) socket.destroy()
  else if (!socket.destroyed) socket.resetAndDestroy()
}
