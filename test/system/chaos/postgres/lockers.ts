/** Callers that take one lock in turn, through every process, and the check of their fencing tokens. */
import { pause } from '../node-cluster.ts'
import type { Problem } from '../history.ts'
import type { PostgresFleet } from './fleet.ts'

/** Short, so that a holder whose release has failed blocks nobody for long. */
const OPTIONS = { ttl: 1, waitMs: 1000, timeoutMs: 1000 }
const THINK_MS = 100

export interface Grant {
  readonly node: string
  readonly token: number
  /** When the lock was requested, and when it was granted. */
  readonly startMs: number
  readonly endMs: number
}

export class Lockers {
  readonly grants: Grant[] = []
  readonly #fleet: PostgresFleet
  readonly #running: Promise<unknown>
  #isStopped = false

  constructor(fleet: PostgresFleet) {
    this.#fleet = fleet
    this.#running = Promise.all(fleet.founders.map((name) => this.#run(name)))
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#running
  }

  async #run(node: string): Promise<void> {
    while (!this.#isStopped) {
      await this.#take(node).catch(() => undefined)
      await pause(THINK_MS)
    }
  }

  async #take(node: string): Promise<void> {
    const db = await this.#fleet.remote(node)
    const startMs = performance.now()
    const lock = await db.lock('turn', OPTIONS)
    this.grants.push({ node, token: lock.token, startMs, endMs: performance.now() })
    await lock.release()
  }
}

/** No token is granted twice, and each is higher than all that were granted before it was requested, lost or not. */
export function checkTokens(grants: readonly Grant[]): Problem[] {
  const sorted = grants.toSorted((a, b) => b.token - a.token)
  let earliestHigher: Grant | undefined
  for (const [at, grant] of sorted.entries()) {
    const before = sorted[at - 1]
    if (before?.token === grant.token) {
      const message = `the token ${grant.token} was granted twice`
      return [{ rule: 'fencing tokens never repeat', message, evidence: [before, grant] }]
    }
    if (earliestHigher !== undefined && earliestHigher.endMs < grant.startMs) {
      const message = `the token ${grant.token} was granted after ${earliestHigher.token}`
      return [{ rule: 'fencing tokens rise', message, evidence: [earliestHigher, grant] }]
    }
    if (grant.endMs < (earliestHigher?.endMs ?? Infinity)) earliestHigher = grant
  }
  return []
}
