/** A process of the aging run (application.ts), from the outside and under a watchdog. It takes one request at a time. */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { childEnvironment } from '../process.ts'
import { watchEventLoop } from '../watchdog.ts'
import type { Methods, Request } from './application.ts'

const SCRIPT = join(import.meta.dirname, 'application.ts')
/** Longer than loading all plugins, or a heap snapshot, takes on an overloaded machine. */
const STOPPED_MS = 120_000
/** No request takes this long unless something hangs. */
const REQUEST_MS = 600_000
/** A short run would end while V8 still optimizes, and its notes on the functions would look like a leak. */
const WITHOUT_WARM_UP = ['--no-opt', '--no-maglev', '--no-lazy-feedback-allocation']

export class ApplicationProcess {
  readonly name: string
  readonly #log: string
  readonly #child: ChildProcess
  readonly #ended: Promise<unknown>
  #pending: PromiseWithResolvers<unknown> | undefined
  #failure: Error | undefined
  #isPaused = false

  /** @param records the directory for its log. */
  constructor(name: string, entry: string, records: string, isShort: boolean) {
    this.name = name
    this.#log = join(records, `${name}.log`)
    const log = openSync(this.#log, 'a')
    const child = spawn(
      process.execPath,
      ['--expose-gc', '--no-flush-bytecode', ...(isShort ? WITHOUT_WARM_UP : []), SCRIPT, entry],
      {
        stdio: ['ignore', log, log, 'ipc'],
        // A killed node on PostgreSQL leaves the directory of its socket.
        env: { ...childEnvironment(records), TMPDIR: join(records, '..') },
      },
    )
    closeSync(log)
    this.#child = child
    child.on('message', ({ kind, result }: { readonly kind: string; readonly result: unknown }) => {
      if (kind === 'result') this.#pending?.resolve(result)
    })
    this.#ended = new Promise((resolve) => child.once('exit', resolve))
    void this.#ended.then(() => this.#fail(`has ended, after this output:\n${this.output.slice(-2000)}`))
    watchEventLoop(
      child,
      () => this.#isPaused,
      () => this.#fail('has a blocked event loop'),
      STOPPED_MS,
    )
  }

  get output(): string {
    return readFileSync(this.#log, 'utf8')
  }

  async ask<M extends keyof Methods>(
    method: M,
    ...args: Parameters<Methods[M]>
  ): Promise<Awaited<ReturnType<Methods[M]>>> {
    if (this.#failure !== undefined) throw this.#failure
    this.#pending = Promise.withResolvers()
    this.#child.send({ method, args } satisfies Request, () => {})
    const timer = setTimeout(
      () => this.#fail(`has not finished ${method} within ${REQUEST_MS} ms`),
      REQUEST_MS,
    )
    return (await this.#pending.promise.finally(() => clearTimeout(timer))) as never
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused
    this.#child.kill(isPaused ? 'SIGSTOP' : 'SIGCONT')
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#ended
  }

  #fail(what: string): void {
    this.#failure ??= new Error(`the process ${this.name} ${what}`)
    this.#pending?.reject(this.#failure)
  }
}
