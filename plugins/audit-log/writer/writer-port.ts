/**
 * Keeps the work of the audit log from delaying the node's calls. Hashing the log's entries and writing them to disk
 * takes time, so the code that does it (the "writer") normally runs in a worker thread.
 *
 * `openWriter` starts that thread, and returns a `WriterPort` through which the node sends messages to the writer.
 * Sometimes the thread cannot be started, for example because a bundler has left out the thread's file. The port then
 * calls the writer directly on the node's own thread, and the node's calls are delayed while the writer works.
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
  /**
   * Sets whether a caller is waiting for an answer from the writer. The thread keeps the process alive only while a
   * caller waits. At other times, the process may exit before pending entries are written.
   */
  wait(isWaiting: boolean): void
  /** Stops the writer's thread without waiting for pending messages. This is for a disk that does not respond. */
  abandon(): void
}

interface WriterCallbacks {
  readonly onAnswer: (answer: FromWriter) => void
  /** Called when the thread has ended unexpectedly, after all its answers. */
  readonly onFailure: (error: Error) => void
}

export function openWriter(start: WriterStart, callbacks: WriterCallbacks): WriterPort {
  const file = threadFile()
  const obstacle = file === undefined ? 'the file of the writer thread is missing' : obstacleToThread()
  return obstacle === undefined ? inThread(file!, start, callbacks) : onThisThread(start, callbacks, obstacle)
}

/**
 * Like `openWriter`, but starts no thread. This is for the simulated nodes of tests. Such a node may be killed without
 * being closed, and its thread would then keep running.
 */
export const openSimulatedWriter: typeof openWriter = (start, callbacks) => onThisThread(start, callbacks)

/** Returns the reason why the thread could not run in this process, or undefined if none is known. */
function obstacleToThread(): string | undefined {
  // `pnp` is set under Yarn Plug'n'Play, where packages are found by a loader that Yarn preloads. The thread starts
  // without the application's preloaded modules, so it would lack that loader.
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
 * When a process exits, Node.js waits for each of its threads. `terminate` does not help, because it cannot interrupt a
 * system call. So if the thread still exists when the process exits, `execve` replaces the running program with a new
 * Node.js that only exits with the same code. Replacing the program ends all threads.
 *
 * If `execve` is not possible, the process sends itself SIGKILL. That is the second choice, because the exit code is
 * lost, and because the first process of a container cannot kill itself in this way.
 */
function abandonThread(thread: Worker): void {
  const exit = (code: number): void => {
    const environment = { ...process.env, NODE_OPTIONS: '' }
    try {
      process.execve?.(process.execPath, [process.execPath, '-e', `process.exit(${code})`], environment)
    } catch {} // not available on Windows, or if the process may not start programs
    process.kill(process.pid, 'SIGKILL')
  }
  // The application may run Concord itself in a worker thread. The event `exit` then means that only this worker thread
  // ends, so the process must be left alone.
  if (isMainThread) {
    process.once('exit', exit)
    thread.once('exit', () => process.off('exit', exit))
  }
  void thread.terminate()
  // `terminate` makes the thread keep the process alive until the thread has ended. Undo that.
  thread.unref()
}
