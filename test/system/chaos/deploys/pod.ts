/** One process of the application (application.ts) in its own namespaces, from the outside. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdirSync, openSync } from 'node:fs'
import { Agent, type IncomingMessage, request } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Config } from '../../../../runtime/index.ts'
import { childEnvironment } from '../process.ts'
import { STOPPED_MS, watchEventLoop } from '../watchdog.ts'
import type { Orders, Report } from './application.ts'
import type { Evidence } from './evidence.ts'
import { type Place, inPod, setConnected } from './network.ts'

const SCRIPT = join(import.meta.dirname, 'application.ts')
const PORT = 3000
/** From SIGTERM to SIGKILL: the default of Kubernetes. */
const GRACE_MS = 30_000

export interface PodPlan extends Place, Pick<Orders, 'source' | 'version'> {
  readonly config: Config
}

export interface Reply {
  readonly status: number
  readonly body: unknown
  readonly cookie: string | undefined
}

export class Pod {
  readonly plan: PodPlan
  readonly ended: Promise<unknown>
  hasEnded = false
  /** Why its `close()` could not hand over, if it has said so. */
  keptVote: string | undefined
  readonly #child: ChildProcess
  readonly #violation: (message: string) => void
  /** Closes idle connections before the server does, so that no request meets a closing one. */
  readonly #agent = new Agent({ keepAlive: true, timeout: 2000 })
  #signal: NodeJS.Signals | undefined

  /** Its working directory, with the data, is named after it. */
  constructor(plan: PodPlan, evidence: Evidence) {
    const { name, source, version, config } = plan
    this.plan = plan
    this.#violation = (message) => evidence.violation(`${source}: ${message}`)
    const cwd = join(evidence.dir, name)
    mkdirSync(cwd, { recursive: true })
    const changesFile = evidence.addSource(source)
    const orders: Orders = { source, version, config, port: PORT, changesFile }
    const log = openSync(join(evidence.dir, `${source}.log`), 'a')
    const child = spawn('unshare', inPod(plan, cwd, [process.execPath, SCRIPT, JSON.stringify(orders)]), {
      cwd,
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...childEnvironment(evidence.dir), HOSTNAME: name },
    })
    closeSync(log)
    this.#child = child
    child.on('message', (report: Report) => {
      if (report.kind === 'observation') evidence.observeLock(report.observation)
      else if (report.kind === 'schedule') evidence.observeRun(report.observation)
      else if (report.kind === 'failure') evidence.failed(`a call in ${source}`, report.failure)
      else if (report.kind === 'closed') {
        this.keptVote = report.keptVote
        if (report.error !== undefined) this.#violation(`the node has stopped: ${report.error}`)
      }
    })
    // Unlike `exit`, `close` follows the last report.
    this.ended = once(child, 'close').then(([code, signal]) => {
      this.hasEnded = true
      this.#agent.destroy()
      const isExpected = this.#signal === 'SIGKILL' || (this.#signal === 'SIGTERM' && code === 0)
      if (!isExpected) this.#violation(`the process has ended: ${code ?? signal}`)
    })
    const onStopped = (): void => this.#violation(`the event loop has not turned for ${STOPPED_MS} ms`)
    watchEventLoop(child, () => false, onStopped)
  }

  async send(
    method: string,
    path: string,
    timeoutMs: number,
    body?: unknown,
    cookie?: string,
  ): Promise<Reply> {
    const headers = { 'content-type': 'application/json', ...(cookie !== undefined && { cookie }) }
    const to = { host: this.plan.address, port: PORT, agent: this.#agent }
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request({ ...to, method, path, headers, signal: AbortSignal.timeout(timeoutMs) }, resolve)
        .on('error', reject)
        .end(JSON.stringify(body))
    })
    return {
      status: response.statusCode!,
      body: JSON.parse(await text(response)),
      cookie: response.headers['set-cookie']?.[0]?.split(';')[0],
    }
  }

  /** Requests that are under way fail when it is disconnected, so that their users go on. */
  setConnected(isConnected: boolean): void {
    setConnected(this.plan, isConnected)
    if (!isConnected) this.#agent.destroy()
  }

  get wasKilled(): boolean {
    return this.#signal === 'SIGKILL'
  }

  /** Sends SIGTERM, and SIGKILL after the grace period. */
  async terminate(): Promise<void> {
    this.#signal = 'SIGTERM'
    this.#child.kill('SIGTERM')
    const timer = setTimeout(() => {
      this.#violation(`it has not ended ${GRACE_MS} ms after SIGTERM`)
      void this.kill()
    }, GRACE_MS)
    await this.ended
    clearTimeout(timer)
  }

  async kill(): Promise<void> {
    this.#signal = 'SIGKILL'
    this.#child.kill('SIGKILL')
    await this.ended
  }
}
