/**
 * The steps of a run. Deploys come first, and no request may fail during them; they wait only for readiness, as a platform
 * does. Kills and partitions follow, each once the votes are with running instances again.
 *
 * During the deploys, each `close()` must hand its vote over, and end within 30 s. After each kill, five running
 * instances must vote again. An instance that is cut off until it is removed must rejoin in the same process.
 *
 * Throughout, there is one cluster id, and the history passes the checker. No session or visit is lost. Holders of the
 * lock do not overlap, and their tokens rise. No planned time of the schedule starts twice or is missed.
 *
 * A blue-green deploy starts six processes beside six that serve, so calls can time out if other programs take most of
 * two cores.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Config } from '../../../../runtime/index.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import type { Evidence } from './evidence.ts'
import { addressOf } from './network.ts'
import { PEERS_NAME, type Platform } from './platform.ts'
import type { Pod, PodPlan } from './pod.ts'
import { Users } from './users.ts'

const PEER_PORT = 4100
const secretOf = (serial: number): string => `secret ${serial} of the deploys`
const CLUSTER = { name: 'app', secret: secretOf(0) }
const PLUGINS = { autopilot: { ephemeral: true } }

/** 0.1.4 refuses the option `ephemeral`, and does not need it. */
function pluginsOf(build: string): Config['plugins'] {
  const hasOption = readFileSync(join(build, 'plugins/autopilot/options.ts'), 'utf8').includes('ephemeral')
  return hasOption ? PLUGINS : { autopilot: true }
}

/** All that a user writes. Every two releases rotate the secret: one adds the new secret, and the next drops the old one. */
function configOf(release: number, build: string): Config {
  const [old, next] = [secretOf(Math.floor(release / 2)), secretOf(Math.ceil(release / 2))]
  const secret = old === next ? old : [old, next]
  return {
    cluster: { ...CLUSTER, secret, discovery: { dns: [`${PEERS_NAME}:${PEER_PORT}`] } },
    plugins: pluginsOf(build),
  }
}

/** Several times the default of `removeAfterMs`, which begins anew under each leader. */
const REMOVAL_MS = 300_000
/** How long each mix of versions serves the load. */
const MIXED_MS = 2000

export interface Plan {
  readonly seed: number
  /** How many run between two deploys. */
  readonly instances: number
  /** Deploys go on until at least this many instances have stopped in order. */
  readonly replace: number
  readonly kills: number
  readonly partitions: number
  /** A built checkout of this version. */
  readonly version: string
  /** A built checkout of an earlier version, with which three fixed members begin. */
  readonly from: string | undefined
  readonly isQuiet: boolean
}

export class Scenario {
  readonly #plan: Plan
  readonly #platform: Platform
  readonly #evidence: Evidence
  readonly #tell: (line: string) => void
  readonly #random: Stream
  #users: Users | undefined
  #release = 0
  #started = 0
  #replaced = 0

  constructor(plan: Plan, platform: Platform, evidence: Evidence, tell: (line: string) => void) {
    this.#plan = plan
    this.#platform = platform
    this.#evidence = evidence
    this.#tell = tell
    this.#random = new Stream(plan.seed, 'steps')
  }

  async play(): Promise<void> {
    const { instances, from, replace, kills, partitions } = this.#plan
    if (from === undefined) {
      this.#tell(`${instances} instances start at once`)
      await this.#startNew(instances)
    } else await this.#upgrade(from)
    this.#startUsers()
    const deploys = [() => this.#roll(), () => this.#switchOver(), () => this.#scale()]
    for (let n = this.#random.below(deploys.length); this.#replaced < replace; n++)
      await deploys[n % deploys.length]!()
    await this.#votesAreRepaired()
    for (let killed = 0; killed < kills;) killed += await this.#kill(kills - killed)
    await this.#withFaults(async () => {
      for (let n = 0; n < partitions; n++) await this.#partition()
      this.#tell('the load ends')
      await this.#users!.stop()
      const { pods } = this.#platform
      await Promise.all(pods.map((pod) => pod.send('POST', '/stop-jobs', 30_000)))
      await this.#evidence.requireOwedRuns(pods.map(({ plan }) => plan.source))
    })
    await this.#users!.checkSessions()
    this.#tell('all instances stop at once')
    // Nobody is left to take the votes, or to serve the last run of the schedule.
    await this.#withFaults(() => this.#platform.stop(this.#platform.pods))
  }

  /** Ends the load and all processes. */
  async abort(): Promise<void> {
    this.#evidence.mayFail = true
    await Promise.all([this.#users?.stop(), this.#platform.close()])
  }

  #startUsers(): void {
    this.#users ??= new Users(this.#platform, this.#evidence, this.#plan.seed)
  }

  /** An old instance stops as soon as a new one is ready, and the next new one starts meanwhile. */
  async #roll(): Promise<void> {
    const old = this.#platform.pods
    const surge = 1 + this.#random.below(3)
    this.#tell(`rolling deploy of release ${++this.#release}, ${surge} at a time`)
    const stops: Promise<void>[] = []
    const replaceNext = async (): Promise<void> => {
      while (old.length > 0) {
        const next = old.splice(this.#random.below(old.length), 1)
        await this.#startNew(1)
        stops.push(this.#stop(next).catch(({ message }: Error) => this.#evidence.violation(message)))
      }
    }
    await Promise.all(Array.from({ length: surge }, replaceNext))
    await Promise.all(stops)
  }

  async #switchOver(): Promise<void> {
    const old = this.#platform.pods
    this.#tell(`blue-green deploy of release ${++this.#release}`)
    await this.#startNew(this.#plan.instances)
    await this.#stop(old)
  }

  async #scale(): Promise<void> {
    const survivor = this.#random.pick(this.#platform.pods)
    this.#tell(`scale down to ${survivor.plan.name}`)
    await this.#stop(this.#platform.pods.filter((pod) => pod !== survivor))
    if (this.#random.chance(0.5)) await this.#roll()
    this.#tell(`scale up to ${this.#plan.instances}`)
    await this.#startNew(this.#plan.instances - 1)
  }

  /** Kills as many instances as the voters tolerate, or fewer. Resolves with their number. */
  async #kill(most: number): Promise<number> {
    const count = Math.min(most, this.#plan.instances >= 5 && this.#random.chance(0.5) ? 2 : 1)
    const victims = new Set([this.#pickVictim()])
    while (victims.size < count) victims.add(this.#random.pick(this.#platform.pods))
    // The peers of a lost machine get no reset of their connections.
    const isSilent = this.#random.chance(0.5)
    this.#tell(
      `kill ${[...victims].map((pod) => this.#describe(pod)).join(' and ')}${isSilent ? ', silently' : ''}`,
    )
    const beganMs = performance.now()
    if (isSilent) for (const pod of victims) this.#platform.setConnected(pod, false)
    await this.#platform.kill([...victims])
    await this.#startNew(count)
    await this.#votesAreRepaired()
    this.#evidence.timesMs.repair.push(performance.now() - beganMs)
    this.#evidence.count('killed', count)
    return count
  }

  async #partition(): Promise<void> {
    const platform = this.#platform
    const pod = this.#pickVictim()
    const { id } = platform.probed(pod)!.node
    const others = platform.pods.filter((other) => other !== pod)
    this.#tell(`cut off ${this.#describe(pod)}`)
    platform.setConnected(pod, false)
    const knowsOnlyOthers = (other: Pod): boolean => platform.probed(other)?.members.length === others.length
    await this.#evidence.until(
      `${id} and all killed instances are removed`,
      () => others.every(knowsOnlyOthers),
      REMOVAL_MS,
    )
    this.#tell('it is removed, and is connected again')
    platform.setConnected(pod, true)
    await this.#evidence.until(`${pod.plan.name} has rejoined`, () => {
      const probed = platform.probed(pod)
      return probed?.ready === true && probed.node.id !== id
    })
    await this.#votesAreRepaired()
    this.#evidence.count('rejoined')
  }

  /**
   * Three members with fixed names, addresses and disks are restarted one by one on this version with the plugin, and one
   * is taken back once. Instances without a name then replace them: first those of the earlier version.
   */
  async #upgrade(from: string): Promise<void> {
    const { version } = this.#plan
    const addresses = { n1: addressOf(1), n2: addressOf(2), n3: addressOf(3) }
    const members = Object.fromEntries(
      Object.entries(addresses).map(([name, address]) => [name, `${address}:${PEER_PORT}`]),
    )
    const start = (name: keyof typeof addresses, build: string): Promise<Pod> => {
      const cluster = { ...CLUSTER, members, listen: `0.0.0.0:${PEER_PORT}` }
      const config = { node: { id: name }, cluster, plugins: build === from ? {} : PLUGINS }
      return this.#start({ name, address: addresses[name], version: build, config })
    }
    this.#tell(`three fixed members start on ${from}`)
    await Promise.all([start('n1', from), start('n2', from), start('n3', from)])
    this.#startUsers()
    const steps = [
      ['n1', version],
      ['n2', version],
      ['n1', from],
      ['n3', version],
      ['n1', version],
    ] as const
    // The earlier version does not stop without failing the calls that it was forwarded.
    await this.#withFaults(async () => {
      for (const [name, next] of steps) {
        await sleep(MIXED_MS)
        const pod = this.#platform.pods.find(({ plan }) => plan.name === name)!
        this.#tell(`${next === from ? 'take back' : 'upgrade'} ${this.#describe(pod)}`)
        await this.#platform.stop([pod])
        // The members of the earlier version run without the plugin here, so under such a leader a member keeps its vote.
        if (pod.keptVote !== 'unmanaged') this.#requireHandover(pod)
        await start(name, next)
        await this.#votesAreRepaired()
      }
    })
    const fixed = this.#platform.pods
    this.#tell(`blue-green deploy of ${from}`)
    await this.#startNew(this.#plan.instances, from)
    await this.#stop(fixed)
    await this.#roll()
  }

  async #withFaults(steps: () => Promise<void>): Promise<void> {
    this.#evidence.mayFail = true
    await steps()
    this.#evidence.mayFail = false
  }

  /** Each has a new name, a new address and an empty directory. */
  async #startNew(count: number, version = this.#plan.version): Promise<void> {
    const start = (): Promise<Pod> => {
      const serial = this.#started + 1
      const name = `app-${this.#random.below(36 ** 5).toString(36)}-${serial}`
      return this.#start({
        name,
        address: addressOf(serial),
        version,
        config: configOf(this.#release, version),
      })
    }
    await Promise.all(Array.from({ length: count }, start))
  }

  #start(plan: Pick<PodPlan, 'name' | 'address' | 'version' | 'config'>): Promise<Pod> {
    const serial = ++this.#started
    const source = plan.config.node === undefined ? plan.name : `${plan.name}-${serial}`
    return this.#platform.start({ ...plan, source, link: `pod${serial}` })
  }

  async #stop(pods: readonly Pod[]): Promise<void> {
    await this.#platform.stop(pods)
    for (const pod of pods) this.#requireHandover(pod)
    this.#replaced += pods.length
    this.#evidence.count('replaced', pods.length)
  }

  #requireHandover({ plan, keptVote }: Pod): void {
    if (keptVote !== undefined) this.#evidence.violation(`${plan.source} has not handed over: ${keptVote}`)
  }

  /** Waits until all instances are ready, and know that as many of them vote as should, and nobody else. */
  #votesAreRepaired(): Promise<void> {
    const { pods } = this.#platform
    const wanted = pods.length >= 5 ? 5 : 3
    return this.#evidence.until(`${wanted} running instances have the votes`, () => {
      const probes = pods.map((pod) => this.#platform.probed(pod))
      const running = new Set(probes.map((probed) => probed?.node.id))
      return probes.every((probed) => {
        const voters = probed?.members.filter(({ role }) => role === 'voter') ?? []
        return probed?.ready === true && voters.length === wanted && voters.every(({ id }) => running.has(id))
      })
    })
  }

  /** The leader in about half of the cases. */
  #pickVictim(): Pod {
    const { pods } = this.#platform
    const any = this.#random.pick(pods)
    const leader = pods.find((pod) => this.#platform.probed(pod)?.role === 'leader')
    return this.#random.chance(0.4) ? (leader ?? any) : any
  }

  #describe(pod: Pod): string {
    const probed = this.#platform.probed(pod)
    const member = probed?.members.find(({ id }) => id === probed.node.id)
    return `${pod.plan.name} (${member?.leader === true ? 'leader' : member?.role})`
  }
}
