/**
 * What a scene works with: three members under a steady load, ways to slow them down, and expectations. An expectation
 * that fails is added to the cluster's `problems`, and the scene goes on.
 */
import { whoLeads } from '../measure/measured-cluster.ts'
import { type NodeCluster, pause, soon } from '../node-cluster.ts'
import { type Load, type Sample, randomText } from './application.ts'
import { type AcknowledgedPut, callsIn, checkProgress, servesSince } from './checks.ts'

const BYTES_PER_MBIT = 125_000

export type Rule = 'progress' | 'recovery' | 'memory' | 'honesty' | 'no write is lost' | 'traffic' | 'scene'

export class Stage {
  readonly cluster: NodeCluster
  /** The member that leads when the scene begins. */
  readonly leader: string
  readonly followers: readonly string[]
  /** One of `followers`, for the scenes that slow down only one. */
  readonly follower: string
  /** The two members other than `follower`. */
  readonly majority: readonly string[]
  readonly members: readonly string[]
  readonly load: Omit<Load, 'prefix'>
  readonly #extraPuts: AcknowledgedPut[] = []

  private constructor(cluster: NodeCluster, leader: string, load: Stage['load']) {
    this.cluster = cluster
    this.members = cluster.founders
    this.leader = leader
    this.followers = this.#othersThan(leader)
    this.follower = this.followers[0]!
    this.majority = this.#othersThan(this.follower)
    this.load = load
  }

  /** Starts the members and their load. */
  static async open(cluster: NodeCluster, load: Stage['load']): Promise<Stage> {
    await cluster.start()
    const { leader } = await whoLeads(cluster)
    const stage = new Stage(cluster, leader, load)
    for (const name of stage.members) stage.startLoad(name)
    await stage.expectService(stage.members, 60)
    return stage
  }

  startLoad(name: string): void {
    this.cluster.node(name).tell({ kind: 'load', load: { ...this.load, prefix: `${name}/` } })
  }

  /** Makes one put beside the steady load, through the member's socket. Resolves with its error if it fails. */
  async put(name: string, key: string, bytes: number): Promise<Error | undefined> {
    const remote = await this.cluster.remote(name)
    try {
      const { revision } = await remote.put(key, randomText(bytes), { timeoutMs: this.load.timeoutMs })
      this.#extraPuts.push({ key, revision })
      return undefined
    } catch (error) {
      return error as Error
    }
  }

  get acknowledgedPuts(): AcknowledgedPut[] {
    const calls = this.members.flatMap((name) => callsIn(this.samplesOf(name)))
    const steadyPuts = calls.flatMap(({ key, revision }) => (revision === undefined ? [] : { key, revision }))
    return [...steadyPuts, ...this.#extraPuts]
  }

  samplesOf(name: string): readonly Sample[] {
    return this.cluster.node(name).samples
  }

  #othersThan(name: string): string[] {
    return this.members.filter((other) => other !== name)
  }

  // ------------------------------------------------------------------------------------ slowness

  /** Limits all links of these members, in both directions. */
  narrow(names: readonly string[], mbitPerSecond: number): void {
    for (const name of names) {
      for (const other of this.#othersThan(name)) {
        this.cluster.net.throttle(name, other, mbitPerSecond * BYTES_PER_MBIT)
        this.cluster.net.throttle(other, name, mbitPerSecond * BYTES_PER_MBIT)
      }
    }
  }

  delayAllLinks(oneWayMs: number): void {
    for (const name of this.members)
      for (const other of this.#othersThan(name)) this.cluster.net.delay(name, other, oneWayMs)
  }

  keepBusy(names: readonly string[], passMs: number): void {
    for (const name of names) this.cluster.node(name).tell({ kind: 'busy', passMs })
  }

  async endSlowness(): Promise<void> {
    this.keepBusy(this.members, 0)
    for (const name of this.members) this.cluster.node(name).plan.lever?.set('as ever')
    await this.cluster.net.heal()
  }

  // -------------------------------------------------------------------------------- expectations

  /** Records a violation, unless `problem` is undefined. */
  report(rule: Rule, name: string, problem: string | undefined): void {
    if (problem === undefined) return
    const role = name === this.leader ? 'the first leader' : 'a follower at first'
    this.cluster.problems.push({ rule, message: `${name} (${role}): ${problem}`, evidence: [] })
  }

  /**
   * The calls of the next `seconds` must succeed at these members. Resolves only when the calls have ended, because
   * otherwise the end of the slowness would rescue them.
   */
  async expectProgress(names: readonly string[], seconds: number): Promise<void> {
    const fromMs = Date.now()
    const toMs = fromMs + seconds * 1000
    await pause(seconds * 1000)
    for (const name of names) {
      const samples = this.samplesOf(name)
      const haveEnded = await soon(() => samples.at(-1)!.endedBeforeMs >= toMs, 3 * this.load.timeoutMs)
      const calls = callsIn(samples).filter(({ dueMs }) => dueMs >= fromMs && dueMs < toMs)
      this.report('progress', name, haveEnded ? checkProgress(calls) : 'a call has outlasted its timeout')
    }
  }

  /** Within `seconds`, each of these members must be ready, and must have served a new put and a new get. */
  async expectService(names: readonly string[], seconds: number): Promise<void> {
    const sinceMs = Date.now()
    const expectOf = async (name: string): Promise<void> => {
      const serves = await soon(() => servesSince(this.samplesOf(name), sinceMs), seconds * 1000)
      if (!serves) this.report('recovery', name, `it does not serve calls within ${seconds} s`)
    }
    await Promise.all(names.map(expectOf))
  }
}
