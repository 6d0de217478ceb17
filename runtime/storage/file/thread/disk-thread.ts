/**
 * A worker thread that makes file system calls, one at a time. Asynchronous calls of `node:fs` wait in the thread pool of
 * Node.js behind the application's work, such as password hashes, and cannot be withdrawn from it.
 *
 * A thread serves one node at a time, so that a disk that hangs delays no other node. It keeps the process alive only
 * while a call is pending.
 */
import { MessageChannel, type MessagePort, Worker } from 'node:worker_threads'

import type { Done } from '../disk.ts'
import { type Reply, THREAD_SOURCE, type ThreadCalls } from './source.ts'

/** Each takes about 10 MB. Further nodes of the process use the thread pool. */
const MAX_THREADS = 16
/** A thread that no node uses ends after this time. */
const IDLE_MS = 10_000
/** Writes up to this size pass through shared memory, whose pages are allocated when they are first used. */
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
  static #count = 0

  readonly #worker: Worker
  readonly #shared = new Uint8Array(new SharedArrayBuffer(SHARED_BYTES))
  /** The number of calls that were sent. */
  readonly #sent = new Int32Array(new SharedArrayBuffer(4))
  readonly #writeArguments = new Float64Array(new SharedArrayBuffer(4 * 8))
  readonly #port: MessagePort
  /** False if the thread has ended before it could take calls. */
  readonly #started: Promise<boolean>
  /** The first call is in progress. Callers wait for their calls, so there are only a few. */
  readonly #calls: Call[] = []
  #failure: Error | undefined

  /** Takes an idle thread, or starts one. Undefined if there can be no further thread. Never rejects. */
  static async acquire(): Promise<DiskThread | undefined> {
    // The permission model would not restrict the thread.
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
    // A port delivers up to 1000 messages in one pass of the event loop, including those that arrive meanwhile. On one
    // port, writes that follow each other would starve timers and sockets; so replies alternate between two.
    const channels = [new MessageChannel(), new MessageChannel()]
    const ports = channels.map(({ port2 }) => port2)
    const worker = new Worker(THREAD_SOURCE, {
      eval: true,
      name: 'concord disk',
      // Not the typed arrays: Deno would visit each of their elements.
      workerData: {
        shared: this.#shared.buffer,
        sent: this.#sent.buffer,
        writeArguments: this.#writeArguments.buffer,
        ports,
      },
      transferList: ports,
      // Without the application's preloaded modules.
      execArgv: [],
      env: {},
      resourceLimits: RESOURCE_LIMITS,
      // The thread's files are closed when it ends, also when the thread of its node is terminated.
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

  /** `bytes` must stay unchanged until `done` is called. With `sync`, an fdatasync follows the write. */
  write(fd: number, bytes: Uint8Array, position: number, sync: boolean, done: Done<number>): void {
    this.#enqueue({ name: 'write', args: [fd, bytes.length, position, Number(sync)], bytes, done })
  }

  #enqueue(call: Call): void {
    if (this.#failure !== undefined) return call.done(this.#failure, undefined as never)
    if (this.#calls.push(call) > 1) return
    this.#worker.ref()
    this.#send(call)
  }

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

  #expire(): void {
    if (this.#leaveIdle()) void this.#worker.terminate()
  }

  /** False if a node uses the thread. */
  #leaveIdle(): boolean {
    const at = DiskThread.#idle.indexOf(this)
    if (at >= 0) DiskThread.#idle.splice(at, 1)
    return at >= 0
  }

  /** The thread's files are closed, and the outcome of its last call is unknown: all calls fail from now on. */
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
