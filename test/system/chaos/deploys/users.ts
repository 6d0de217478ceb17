/** The load: users with sessions, users of the lock, and clients whose history is checked. None repeats a request. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { Client } from '../clients.ts'
import type { Answer } from '../history.ts'
import type { Evidence } from './evidence.ts'
import type { Platform } from './platform.ts'

/** Of each of the three kinds. */
const USERS = 3
/** The average delays between two requests of a user. */
const THINK_MS = { client: 50, session: 100, lock: 300 }
/** A user then leaves the session alone until the end, so that the oldest one outlives all deploys. */
const VISITS_PER_SESSION = 50

interface Session {
  cookie: string | undefined
  visits: number
  /** Its last visit has failed, and may count or not. */
  isInDoubt: boolean
}

export class Users {
  readonly #platform: Platform
  readonly #evidence: Evidence
  readonly #random: Stream
  readonly #clients: Client[] = []
  readonly #sessions: Session[] = []
  readonly #loops: Promise<void>[] = []
  #isStopped = false

  constructor(platform: Platform, evidence: Evidence, seed: number) {
    this.#platform = platform
    this.#evidence = evidence
    this.#random = new Stream(seed, 'users')
    for (let n = 1; n <= USERS; n++) {
      const client = new Client({
        name: `c${n}`,
        targets: () => [{ name: 'balancer', dir: '' }],
        random: new Stream(seed, `c${n}`),
        recorder: evidence.recorder,
        isReader: false,
        thinkMs: THINK_MS.client,
        send: async (call) => (await platform.request('/call', call)).body as Answer,
      })
      this.#clients.push(client)
      this.#loops.push(client.run(), this.#useSessions(), this.#useLock())
    }
  }

  /** Resolves when the last request has ended. */
  async stop(): Promise<void> {
    this.#isStopped = true
    for (const client of this.#clients) client.stop()
    await Promise.all(this.#loops)
  }

  /** Visits every session of the run once more. To be called after `stop`. */
  async checkSessions(): Promise<void> {
    for (const session of this.#sessions) {
      if (session.cookie === undefined) continue
      await this.#visit(session)
      this.#evidence.count('sessions')
    }
  }

  async #useSessions(): Promise<void> {
    while (!this.#isStopped) {
      const session: Session = { cookie: undefined, visits: 0, isInDoubt: false }
      this.#sessions.push(session)
      // A save with an unknown outcome could overwrite a later one, so a session in doubt is left alone.
      while (!this.#isStopped && !session.isInDoubt && session.visits < VISITS_PER_SESSION) {
        await this.#visit(session)
        await sleep(this.#random.exponential(THINK_MS.session))
      }
    }
  }

  async #visit(session: Session): Promise<void> {
    const reply = await this.#platform.request('/visit', undefined, session.cookie).catch(() => undefined)
    if (reply === undefined) {
      session.isInDoubt = true
      return
    }
    const visits = reply.body as number
    const isCounted = visits === session.visits + 1 || (session.isInDoubt && visits === session.visits + 2)
    const isSame = session.cookie === undefined || (reply.cookie ?? session.cookie) === session.cookie
    if (!isCounted || !isSame)
      this.#evidence.violation(
        `the session ${session.cookie} had ${session.visits} visits, and the next is number ${visits}`,
      )
    Object.assign(session, { cookie: session.cookie ?? reply.cookie, visits, isInDoubt: false })
  }

  async #useLock(): Promise<void> {
    while (!this.#isStopped) {
      await this.#platform.request('/locked').then(
        () => this.#evidence.count('grants'),
        () => undefined,
      )
      await sleep(this.#random.exponential(THINK_MS.lock))
    }
  }
}
