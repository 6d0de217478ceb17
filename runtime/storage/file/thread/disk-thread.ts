/**
 * Keeps a node's urgent disk calls, such as appends to the Raft log, from waiting behind the application's work.
 * Asynchronous calls of `node:fs` share the thread pool of Node.js with work such as password hashing, and a call that
 * is queued there cannot be withdrawn. A `DiskThread` is a worker thread that makes synchronous file system calls
 * instead, one at a time.
 *
 * This file is the caller's side, and source.ts has the program that runs on the thread. thread-disk.ts takes a node's
 * threads with `acquire`, and gives them back with `release`. A released thread is idle, and waits for the next node
 * of this process. A thread serves one node at a time, so that a disk that hangs delays no other node.
 *
 * The thread sleeps on a counter in shared memory, which each call increments. Writes normally pass their data and
 * arguments through shared memory too. Other calls, and all replies, travel as messages. Once the thread has started,
 * it keeps the process alive only while a call is pending.
 */
import { MessageChannel, type MessagePort, Worker } from 'node:worker_threads'

import type { Done } from '../disk.ts'
import { type Reply, THREAD_SOURCE, type ThreadCalls } from './source.ts'

/** Each thread takes about 10 MB. When this many are in use, further nodes use the thread pool of Node.js. */
const MAX_THREADS = 16
/** A thread that no node uses ends after this time. */
const IDLE_MS = 10_000
/** Writes up to this size pass through shared memory. Its pages are allocated only when they are first used. */
const SHARED_BYTES = 8 * 1024 * 1024
const RESOURCE_LIMITS = { maxYoungGenerationSizeMb: 1, maxOldGenerationSizeMb: 64, codeRangeSizeMb: 16 }

interface Call {
  readonly name: keyof ThreadCalls
  readonly args: readonly unknown[]
  /** The data of a write. */
  readonly bytes: Uint8Array | undefined
  readonly done: Done<never>
}

export class DiskThread {
  static readonly #idle: DiskThread[] = []
  /** The number of threads that have not ended, including the idle ones. */
  static #count = 0

  readonly #worker: Worker
  /** Holds the data of the write in progress, unless that data is too large for it. */
  readonly #shared = new Uint8Array(new SharedArrayBuffer(SHARED_BYTES))
  /** The number of calls that were sent. The thread sleeps until this counter changes. */
  readonly #sent = new Int32Array(new SharedArrayBuffer(4))
  /** The four arguments of a write through `#shared`: file descriptor, length, position, and whether to sync. */
  readonly #writeArguments = new Float64Array(new SharedArrayBuffer(4 * 8))
  readonly #port: MessagePort
  /** Resolves with true when the thread can take calls, or with false if it has ended before that. */
  readonly #started: Promise<boolean>
  /**
   * The pending calls, oldest first. Only the first has been sent to the thread, so the shared memory never has to hold
   * two writes. The queue stays short, because callers wait for their calls.
   */
  readonly #calls: Call[] = []
  /** Set when the thread has ended. From then on `#calls` stays empty, and every call fails with this error. */
  #failure: Error | undefined

  /** Takes an idle thread, or starts one. Resolves with undefined if no thread can be had. Never rejects. */
  static async acquire(): Promise<DiskThread | undefined> {
    // Under the permission model of Node.js, use no thread, because its file access would not be restricted.
    if (process.permission !== undefined) return undefined
    const idle = DiskThread.#idle.pop()
    if (idle !== undefined || DiskThread.#count >= MAX_THREADS) return idle
    try {
      const thread = new DiskThread()
      return (await thread.#started) ? thread : undefined
    } catch {
      return undefined // no worker threads or no shared memory in this runtime
    }
  }

  private constructor() {
    // The thread alternates its replies between two channels. A port delivers up to 1000 messages in one pass of the
    // event loop, including messages that arrive during that pass. With a single port, a series of writes in which each
    // reply triggers the next write would keep timers and sockets from running.
    const channels = [new MessageChannel(), new MessageChannel()]
    const ports = channels.map(({ port2 }) => port2)
    const worker = new Worker(THREAD_SOURCE, {
      eval: true,
      name: 'concord disk',
      // Pass the buffers instead of the typed arrays, because Deno would visit each element of an array.
      workerData: {
        shared: this.#shared.buffer,
        sent: this.#sent.buffer,
        writeArguments: this.#writeArguments.buffer,
        ports,
      },
      transferList: ports,
      // Do not load the modules that the application preloads, for example with --import.
      execArgv: [],
      env: {},
      resourceLimits: RESOURCE_LIMITS,
      // Close the thread's files when it ends. That also happens if the node itself runs on a worker thread, and that
      // thread is terminated.
      trackUnmanagedFds: true,
    })
    this.#worker = worker
    this.#port = channels[0]!.port1
    DiskThread.#count++
    for (const { port1 } of channels) {
      port1.on('message', (reply: Reply) => this.#receive(reply))
      port1.unref()
    }
    this.#started = new Promise((resolve) => {
      let cause: unknown
      worker.on('message', (notice: 'ready' | 'expired') => {
        if (notice === 'expired') return this.#expire()
        worker.unref()
        resolve(true)
      })
      worker.on('error', (error) => (cause = error))
      worker.on('exit', (code) => {
        for (const { port1 } of channels) port1.close()
        this.#ended(new Error(`the disk thread has ended with exit code ${code}`, { cause }))
        resolve(false)
      })
    })
  }

  /** Lets another node use the thread, once the pending calls are complete. */
  async release(): Promise<void> {
    await this.call('expireAfter', IDLE_MS).catch(() => undefined)
    if (this.#failure === undefined) DiskThread.#idle.push(this)
  }

  call<N extends keyof ThreadCalls>(
    name: N,
    ...args: Parameters<ThreadCalls[N]>
  ): Promise<ReturnType<ThreadCalls[N]>> {
    return new Promise((resolve, reject) => {
      const done: Done<never> = (error, value) => (error ? reject(error) : resolve(value))
      this.#enqueue({ name, args, bytes: undefined, done })
    })
  }

  /**
   * Writes `bytes` at `position`, followed by an fdatasync if `sync` is true. `done` gets the number of bytes written.
   * The caller must not change `bytes` until then.
   */
  write(fd: number, bytes: Uint8Array, position: number, sync: boolean, done: Done<number>): void {
    this.#enqueue({ name: 'write', args: [fd, bytes.length, position, Number(sync)], bytes, done })
  }

  #enqueue(call: Call): void {
    if (this.#failure !== undefined) return call.done(this.#failure, undefined as never)
    if (this.#calls.push(call) > 1) return
    this.#worker.ref()
    this.#send(call)
  }

  /**
   * Hands a call to the thread and wakes it. If the thread finds no message, it takes the call to be a write through
   * shared memory.
   */
  #send({ name, args, bytes }: Call): void {
    if (bytes === undefined) this.#port.postMessage([name, ...args], [])
    else if (bytes.length <= SHARED_BYTES) {
      this.#shared.set(bytes)
      this.#writeArguments.set(args as readonly number[])
    } else {
      const copy = new Uint8Array(bytes)
      this.#port.postMessage([name, ...args, copy], [copy.buffer])
    }
    Atomics.add(this.#sent, 0, 1)
    Atomics.notify(this.#sent, 0)
  }

  #receive(reply: Reply): void {
    const call = this.#calls.shift()
    if (call === undefined) return // rejected when the thread ended
    const next = this.#calls[0]
    if (next === undefined) this.#worker.unref()
    else this.#send(next)
    if (typeof reply === 'number') return call.done(null, reply as never)
    const { error, value } = reply
    call.done(error ? Object.assign(new Error(error.message), error) : null, value as never)
  }

  /** The thread has reported `IDLE_MS` without a call. Ends it, unless a node has acquired it in the meantime. */
  #expire(): void {
    if (this.#leaveIdle()) void this.#worker.terminate()
  }

  /** Removes this thread from the list of idle threads. Returns false if it was not on that list. */
  #leaveIdle(): boolean {
    const at = DiskThread.#idle.indexOf(this)
    if (at >= 0) DiskThread.#idle.splice(at, 1)
    return at >= 0
  }

  /**
   * Fails the pending calls and all later ones, because the thread has exited. Its files are closed, and nobody knows
   * whether its last call took effect.
   */
  #ended(failure: Error): void {
    DiskThread.#count--
    this.#leaveIdle()
    this.#failure = failure
    for (const { done } of this.#calls.splice(0)) done(failure, undefined as never)
  }

  get hasEnded(): boolean {
    return this.#failure !== undefined
  }
}
