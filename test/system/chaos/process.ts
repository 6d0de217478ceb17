/**
 * The process of one node, from the outside: it is started on its directory, killed, paused or stopped, and
 * its exit code is checked. An end without an expected reason is a violation.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import type { Config } from '../../../runtime/index.ts'
import type { DiskFaults } from './disk-shim.ts'
import type { Command, Orders, Report } from './node.ts'
import type { Routes } from './rerouted.ts'
import type { Sample } from './slow/application.ts'
import { watchEventLoop } from './watchdog.ts'
import type { InProcessWatch } from './watchers/in-process-watch.ts'

const SCRIPT = join(import.meta.dirname, 'node.ts')
/** The time limit for a requested stop. */
const STOP_MS = 20_000

export interface ProcessPlan {
  readonly name: string
  /** The data directory; removed by `wipe`. */
  readonly data: string
  /** The directory of its log, and of its recorded changes. */
  readonly records: string
  readonly address: string
  readonly config: Config
  readonly routes: Routes
  readonly snapshotLogBytes: number
  readonly lever: DiskFaults | undefined
  /** The URL of its HTTP API, if it has one. */
  readonly url?: string | undefined
  readonly inside?: InProcessWatch | undefined
}

export interface Ended {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** The error with which the node has failed. */
  readonly failure: { readonly code: string; readonly message: string } | undefined
}

export interface ProcessNews {
  leads(name: string, term: number): void
  stall(name: string, durationMs: number): void
  /** Its event loop has stopped. */
  hangs(name: string): void
  /** Called when its process is about to start, or has ended. */
  isThere(name: string, is: boolean): void
  /** Called when it has ended without a request. */
  endedByItself(node: NodeProcess, ended: Ended): void
}

/** With a cache, a process need not compile the same sources at each start. */
export function childEnvironment(records: string): NodeJS.ProcessEnv {
  const { NODE_DISABLE_COMPILE_CACHE: _, NODE_TEST_CONTEXT: __, ...environment } = process.env
  return { NODE_COMPILE_CACHE: join(records, 'compiled'), ...environment }
}

export class NodeProcess {
  readonly plan: ProcessPlan
  readonly #news: ProcessNews
  #child: ChildProcess | undefined
  #ended: Promise<Ended> | undefined
  /** Whether its end was requested, or is expected. */
  #mayEnd = false
  /** The file with the recorded changes of each run. */
  readonly histories: { readonly source: string; readonly file: string }[] = []
  /** What its application has reported since the command `load`, in all runs. */
  readonly samples: Sample[] = []
  /** Where clients connect: the data directory, or on PostgreSQL a directory of the last run. */
  socketDir: string
  /** How often a node has started again within a process. */
  restarts = 0
  wallOffsetMs = 0
  isPaused = false
  /** How the last run ended. */
  lastEnd: Ended | undefined

  constructor(plan: ProcessPlan, news: ProcessNews) {
    this.plan = plan
    this.socketDir = plan.data
    this.#news = news
  }

  get name(): string {
    return this.plan.name
  }

  get isRunning(): boolean {
    return this.#child !== undefined
  }

  get pid(): number | undefined {
    return this.#child?.pid
  }

  /** Resolves when the node is open, or its process has ended. */
  async start(): Promise<void> {
    if (this.#child !== undefined) return
    const { name, records, config, routes, snapshotLogBytes, lever, inside } = this.plan
    const source = `${name}.${this.histories.length + 1}`
    const changesFile = join(records, `${source}.changes`)
    this.histories.push({ source, file: changesFile })
    this.#mayEnd = false
    const { wallOffsetMs } = this
    const orders: Orders = { config, routes, changesFile, wallOffsetMs, snapshotLogBytes, inside }
    this.#news.isThere(name, true)
    const log = openSync(join(records, `${name}.log`), 'a')
    const child = spawn(process.execPath, [SCRIPT, JSON.stringify(orders)], {
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...childEnvironment(records), ...lever?.environment },
    })
    closeSync(log)
    this.#child = child
    const opened = Promise.withResolvers<void>()
    let failure: Ended['failure']
    child.on('message', (report: Report) => {
      if (report.kind === 'opened') {
        if (typeof config.storage === 'object' && 'postgres' in config.storage)
          this.socketDir = dirname(report.socketPath!)
        opened.resolve()
      } else if (report.kind === 'failed') failure = report
      else if (report.kind === 'restart') this.restarts++
      else if (report.kind === 'sample') this.samples.push(report.sample)
      else if (report.kind === 'stall') this.#news.stall(name, report.durationMs)
      else if (report.kind === 'leader' && report.isSelf) this.#news.leads(name, report.term)
    })
    watchEventLoop(
      child,
      () => this.isPaused,
      () => this.#news.hangs(name),
    )
    this.#ended = new Promise((resolve) => {
      child.once('exit', (code, signal) => {
        const ended = { code, signal, failure }
        this.#news.isThere(name, false)
        this.#child = undefined
        this.isPaused = false
        this.lastEnd = ended
        opened.resolve()
        if (!this.#mayEnd) this.#news.endedByItself(this, ended)
        resolve(ended)
      })
    })
    await opened.promise
  }

  /** From now on its end is expected. */
  expectEnd(): void {
    this.#mayEnd = true
  }

  async kill(): Promise<void> {
    this.#mayEnd = true
    this.#child?.kill('SIGKILL')
    await this.#ended
  }

  /** Stops it with SIGTERM. Rejects when it does not end. */
  async stop(): Promise<Ended | undefined> {
    if (this.#child === undefined) return undefined
    this.#mayEnd = true
    this.resume()
    this.#child.kill('SIGTERM')
    return this.end(STOP_MS)
  }

  /** Waits for the requested end. */
  async end(withinMs: number): Promise<Ended | undefined> {
    let timer: NodeJS.Timeout | undefined
    const late = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error(`${this.name} does not end`)), withinMs)
    })
    return Promise.race([this.#ended ?? Promise.resolve(undefined), late]).finally(() => clearTimeout(timer))
  }

  pause(): void {
    this.isPaused = this.#child?.kill('SIGSTOP') === true
  }

  resume(): void {
    if (this.isPaused) this.#child?.kill('SIGCONT')
    this.isPaused = false
  }

  tell(command: Command): void {
    if (command.kind === 'wall') this.wallOffsetMs = command.offsetMs
    this.#child?.send(command, () => undefined)
  }

  /** Deletes its data, so that it returns as another incarnation. */
  wipe(): void {
    rmSync(this.plan.data, { recursive: true, force: true })
  }
}
