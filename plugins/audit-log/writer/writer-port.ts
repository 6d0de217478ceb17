/**
 * Starts the thread that writes the log. Where that thread cannot run, the node's own thread writes
 * the log, which delays calls by the time for hashing and disk I/O.
 */
import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { isMainThread, Worker } from 'node:worker_threads'
import { WriterHandler } from './writer-handler.ts'
import type { FromWriter, ToWriter, WriterStart } from './writer-messages.ts'

/** Connection to the log writer. */
export interface WriterPort {
  /** Why the writer could not get a thread of its own; undefined if it has one, or needs none. */
  readonly whyNoThread: string | undefined
  post(message: ToWriter): void
  /** Sets whether a caller waits for an answer. If not, the process may exit before pending entries are written. */
  wait(isWaiting: boolean): void
  /** Stops the writer without waiting for pending messages, if the disk does not respond. */
  abandon(): void
}

interface WriterCallbacks {
  readonly onAnswer: (answer: FromWriter) => void
  /** Called when the thread has ended unexpectedly, after all its answers. */
  readonly onFailure: (error: Error) => void
}

export function openWriter(start: WriterStart, callbacks: WriterCallbacks): WriterPort {
  const file = threadFile()
  const why = file === undefined ? 'the file of the writer thread is missing' : obstacleToThread()
  return why === undefined ? inThread(file!, start, callbacks) : onThisThread(start, callbacks, why)
}

/** For a simulated node, which may be killed without a `close` that would end a thread. */
export const openSimulatedWriter: typeof openWriter = (start, callbacks) => onThisThread(start, callbacks)

function obstacleToThread(): string | undefined {
  // The thread starts without the preloaded modules of the application, and so without Yarn's loader.
  if (process.versions['pnp'] === undefined) return undefined
  return "a thread cannot load packages under Yarn Plug'n'Play (nodeLinker: node-modules in .yarnrc.yml changes that)"
}

/** Path of the thread's file, in the source tree or in the published package; undefined if it does not exist. */
function threadFile(): string | undefined {
  // `import.meta.url` is undefined in a CommonJS bundle.
  const { url } = import.meta as { readonly url?: string }
  if (url?.startsWith('file:') !== true) return undefined
  const file = fileURLToPath(new URL(`writer-thread${url.endsWith('.ts') ? '.ts' : '.js'}`, url))
  return existsSync(file) ? file : undefined
}

function inThread(file: string, workerData: WriterStart, callbacks: WriterCallbacks): WriterPort {
  const worker = new Worker(file, { workerData, execArgv: [], env: {}, name: 'concord audit log' })
  let isClosing = false
  let cause: Error | undefined
  worker.on('message', callbacks.onAnswer)
  worker.on('error', (error) => (cause = error as Error))
  worker.on('exit', (code) => {
    if (!isClosing) callbacks.onFailure(cause ?? new Error(`exit code ${code}`))
  })
  worker.unref()
  return {
    whyNoThread: undefined,
    post: (message) => {
      isClosing ||= message.kind === 'close'
      worker.postMessage(message)
    },
    wait: (isWaiting) => {
      if (isWaiting) worker.ref()
      else worker.unref()
    },
    abandon: () => {
      isClosing = true
      abandonThread(worker)
    },
  }
}

function onThisThread(start: WriterStart, callbacks: WriterCallbacks, whyNoThread?: string): WriterPort {
  const handler = new WriterHandler(start, callbacks.onAnswer)
  return {
    whyNoThread,
    post: (message) => handler.handle(message),
    wait: () => undefined,
    abandon: () => undefined,
  }
}

/**
 * Lets the process exit without waiting for a thread that is blocked on the disk.
 *
 * Node.js waits for each thread when a process exits, even after
 * `terminate`, which cannot interrupt a system call. Replacing the program of the process (`execve`) ends all threads
 * and keeps the exit code. Unlike a signal that the process sends itself, this also works for the first process of a
 * container.
 */
function abandonThread(thread: Worker): void {
  const exit = (code: number): void => {
    const environment = { ...process.env, NODE_OPTIONS: '' }
    try {
      process.execve?.(process.execPath, [process.execPath, '-e', `process.exit(${code})`], environment)
    } catch {} // not available on Windows, or if the process may not start programs
    process.kill(process.pid, 'SIGKILL')
  }
  // In a worker thread of the application, `exit` would end only that thread.
  if (isMainThread) {
    process.once('exit', exit)
    thread.once('exit', () => process.off('exit', exit))
  }
  void thread.terminate()
  // `terminate` keeps the process alive until the thread has ended.
  thread.unref()
}
