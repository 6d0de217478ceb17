/** Ports for servers that cannot listen on port 0, or must come back on the same port. */
import { createServer } from 'node:net'

/** Below the ephemeral ports, which an outgoing connection could take before the node listens. */
const FIRST_PORT = 15_000
const BLOCKS = 250
const PORTS_PER_BLOCK = 60

/** The rest of a block of ports that this process has for itself. */
let block = { next: 0, end: 0 }

export async function freePorts(count: number): Promise<number[]> {
  const free: number[] = []
  while (free.length < count) {
    if (block.next === block.end) block = await ownBlock()
    const port = block.next++
    if (await isFree(port)) free.push(port)
  }
  return free
}

/**
 * Listens on the first port of the block until the process ends. Other test files find the block taken, and use none of its
 * ports before a node listens there, or while the node is down.
 */
async function ownBlock(): Promise<typeof block> {
  for (;;) {
    const first = FIRST_PORT + PORTS_PER_BLOCK * Math.floor(Math.random() * BLOCKS)
    const server = createServer().unref()
    const isOwn = await new Promise<boolean>((resolve) => {
      server.once('error', () => resolve(false))
      server.listen(first, '127.0.0.1', () => resolve(true))
    })
    if (isOwn) return { next: first + 1, end: first + PORTS_PER_BLOCK }
  }
}

function isFree(port: number): Promise<boolean> {
  const server = createServer()
  return new Promise((resolve) => {
    server.once('error', () => resolve(false))
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)))
  })
}
