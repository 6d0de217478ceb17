/** Entry point of the thread that writes the log, which keeps hashing and disk I/O off the node's thread. */
import { constants, getPriority, setPriority } from 'node:os'
import { parentPort, workerData } from 'node:worker_threads'
import { WriterHandler } from './writer-handler.ts'
import type { ToWriter, WriterStart } from './writer-messages.ts'

/** Added to the nice value: under contention for a core, the thread gets a tenth of its time. */
const NICER_BY = 10
/** Duration of a pause in milliseconds. Linux extends it to about 0.06. */
const PAUSE_MS = 0.01

const port = parentPort!
const start = workerData as WriterStart
// If calls wait for this thread, it must not fall behind.
const pause = start.sync === 'always' ? undefined : lowerPriority()
const handler = new WriterHandler(start, (answer) => port.postMessage(answer), pause)
port.on('message', onMessage)

function onMessage(message: ToWriter): void {
  handler.handle(message)
  // Without a listener the thread ends. Deno's port has no `close`.
  if (message.kind === 'close') port.off('message', onMessage)
}

/**
 * Gives the node's thread precedence when both need the same core. That takes a low priority and pauses: even a thread of a higher
 * priority that becomes ready, such as the one that has just synced the node's own log, may have to wait for
 * milliseconds until this one is interrupted.
 *
 * Returns a function that pauses. Returns undefined except on Linux: elsewhere, the priority would apply to the whole
 * process, and the shortest pause can take many milliseconds.
 */
function lowerPriority(): (() => void) | undefined {
  if (process.platform !== 'linux') return undefined
  try {
    setPriority(0, Math.min(getPriority() + NICER_BY, constants.priority.PRIORITY_LOW))
  } catch {
    // Not permitted in this container. With the usual priority, the end of each pause would interrupt the node.
    return undefined
  }
  const never = new Int32Array(new SharedArrayBuffer(4))
  return () => void Atomics.wait(never, 0, 0, PAUSE_MS)
}
