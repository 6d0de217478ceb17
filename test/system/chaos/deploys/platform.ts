/**
 * What Kubernetes does for a Deployment. DNS lists every pod, ready or not, and follows with a lag. The balancer sends
 * requests only to pods whose probe succeeds, and drains a pod before its SIGTERM.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ConcordError } from '../../../../core/errors.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import type { DnsServer } from '../../../runtime/discovery/dns-server.ts'
import type { Failure, Probed } from './application.ts'
import type { Evidence } from './evidence.ts'
import { Pod, type PodPlan, type Reply } from './pod.ts'

export const PEERS_NAME = 'app-peers.default.svc.cluster.local'
const DNS_LAG_MS = { least: 100, most: 2000 }
/** A pod is ready from its first good probe, until its probes have failed for `failingMs`. */
const PROBE = { periodMs: 500, periodUntilReadyMs: 150, timeoutMs: 2000, failingMs: 3000 }
/** Longer than the lock of a killed instance stays taken, also twice in a row. */
const REQUEST_MS = 45_000

interface PodState {
  isReady: boolean
  isTerminating: boolean
  requests: number
  probed: Probed | undefined
}

export class Platform {
  readonly #states = new Map<Pod, PodState>()
  readonly #listed = new Set<Pod>()
  readonly #dns: DnsServer
  readonly #evidence: Evidence
  readonly #lags: Stream
  readonly #balancing: Stream
  #isClosed = false

  constructor(dns: DnsServer, evidence: Evidence, seed: number) {
    this.#dns = dns
    this.#evidence = evidence
    this.#lags = new Stream(seed, 'lags')
    this.#balancing = new Stream(seed, 'balancing')
  }

  /** The pods that run and are to stay, oldest first. */
  get pods(): Pod[] {
    return [...this.#states].filter(([, { isTerminating }]) => !isTerminating).map(([pod]) => pod)
  }

  /** The response to its last probe, if there was one. */
  probed(pod: Pod): Probed | undefined {
    return this.#states.get(pod)?.probed
  }

  /** Resolves when the pod is ready. */
  async start(plan: PodPlan): Promise<Pod> {
    if (this.#isClosed) throw new Error('the run has ended')
    const beganMs = performance.now()
    const pod = new Pod(plan, this.#evidence)
    const state: PodState = { isReady: false, isTerminating: false, requests: 0, probed: undefined }
    this.#states.set(pod, state)
    void this.#list(pod)
    void this.#probe(pod, state)
    await this.#evidence.until(`${plan.source} is ready`, () => state.isReady)
    this.#evidence.timesMs.ready.push(performance.now() - beganMs)
    return pod
  }

  /** Drains the pods, and then sends SIGTERM to all at once. */
  async stop(pods: readonly Pod[]): Promise<void> {
    const states = pods.map((pod) => this.#states.get(pod)!)
    for (const state of states) state.isTerminating = true
    await this.#evidence.until('the pods are drained', () => states.every(({ requests }) => requests === 0))
    const beganMs = performance.now()
    await Promise.all(
      pods.map(async (pod) => {
        await pod.terminate()
        this.#evidence.timesMs.stop.push(performance.now() - beganMs)
      }),
    )
  }

  /** Kills all pods, and starts no more. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.kill([...this.#states.keys()])
  }

  async kill(pods: readonly Pod[]): Promise<void> {
    await Promise.all(pods.map((pod) => pod.kill()))
  }

  /** The balancer stops using a disconnected pod at once, and uses it again after a good probe. */
  setConnected(pod: Pod, isConnected: boolean): void {
    pod.setConnected(isConnected)
    if (!isConnected) Object.assign(this.#states.get(pod)!, { isReady: false, probed: undefined })
  }

  /**
   * Sends one request through the balancer, once.
   *
   * @throws ConcordError - the application's, or one for the connection. It has been reported.
   */
  async request(path: string, body?: unknown, cookie?: string): Promise<Reply> {
    const ready = this.pods.filter((pod) => this.#states.get(pod)!.isReady)
    const fail = (where: string, failure: Failure, wasKilled = false): never => {
      this.#evidence.failed(`${path} ${where}`, failure, wasKilled)
      throw new ConcordError(failure.code, failure.message, { outcome: failure.outcome })
    }
    this.#evidence.count('requests')
    if (ready.length === 0)
      fail('at the balancer', { code: 'CANNOT_CONNECT', message: 'no pod is ready', outcome: 'not-applied' })
    const pod = this.#balancing.pick(ready)
    const state = this.#states.get(pod)!
    const where = `on ${pod.plan.source}`
    state.requests++
    const reply = await pod
      .send('POST', path, REQUEST_MS, body, cookie)
      .catch(({ name, message }: Error) => {
        if (name === 'AbortError')
          this.#evidence.violation(`${path} ${where} has no response after ${REQUEST_MS} ms`)
        return fail(where, { code: 'CONNECTION_LOST', message, outcome: 'unknown' }, pod.wasKilled)
      })
      .finally(() => state.requests--)
    return reply.status === 200 ? reply : fail(where, reply.body as Failure)
  }

  async #list(pod: Pod): Promise<void> {
    const publish = (): void => {
      const addresses = new Set([...this.#listed].map(({ plan }) => plan.address))
      this.#dns.records.set(
        PEERS_NAME,
        [...addresses].map((address) => ({ type: 'A', address })),
      )
    }
    await sleep(this.#lags.between(DNS_LAG_MS.least, DNS_LAG_MS.most))
    this.#listed.add(pod)
    publish()
    await pod.ended
    await sleep(this.#lags.between(DNS_LAG_MS.least, DNS_LAG_MS.most))
    this.#listed.delete(pod)
    publish()
  }

  /** Ends before SIGTERM: `server.close()` spares a connection that is in use, and further probes would keep it open. */
  async #probe(pod: Pod, state: PodState): Promise<void> {
    void pod.ended.then(() => this.#states.delete(pod))
    for (
      let goodAtMs = -Infinity;
      !pod.hasEnded && !state.isTerminating;
      await sleep(state.isReady ? PROBE.periodMs : PROBE.periodUntilReadyMs)
    ) {
      const reply = await pod.send('GET', '/readyz', PROBE.timeoutMs).catch(() => undefined)
      // With status 500, the body is a `Failure`.
      state.probed = reply?.status === 500 ? undefined : (reply?.body as Probed | undefined)
      if (state.probed !== undefined) this.#evidence.observeProbe(pod.plan.source, state.probed)
      if (reply?.status === 200) {
        goodAtMs = performance.now()
        state.isReady = true
      } else if (performance.now() - goodAtMs > PROBE.failingMs) state.isReady = false
    }
  }
}
