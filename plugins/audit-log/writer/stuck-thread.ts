/** Ends a process that has a thread blocked by a disk that does not respond. */
import { type Worker, isMainThread } from 'node:worker_threads'

/**
 * Lets the process exit without waiting for this thread. Node.js waits for each thread when a process exits, even after
 * `terminate`, which cannot interrupt a system call. Replacing the program of the process (`execve`) ends all threads
 * and keeps the exit code. Unlike a signal that the process sends itself, this also works for the first process of a
 * container.
 */
export function abandonThread(thread: Worker): void {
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
