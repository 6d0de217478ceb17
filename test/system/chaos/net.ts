/**
 * The links between all nodes: one for each node that dials another. A connection carries data in both
 * directions, so stopping the data from one node to another affects two links.
 */
import { type SlowLink, openSlowLink } from '../../support/slow-link.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import type { Routes } from './rerouted.ts'

export interface NetCounts {
  /** Open connections whose link was silenced, cut or reset. */
  readonly parted: number
  /** The number of bytes that all links have passed. */
  readonly passedBytes: number
}

export class Net {
  readonly #where: Readonly<Record<string, string>>
  /** From the dialling to the dialled node. */
  readonly #links: ReadonlyMap<string, SlowLink>
  #parted = 0

  private constructor(where: Readonly<Record<string, string>>, links: ReadonlyMap<string, SlowLink>) {
    this.#where = where
    this.#links = links
  }

  /** @param where the address of each node. */
  static async open(where: Readonly<Record<string, string>>): Promise<Net> {
    const links = new Map<string, SlowLink>()
    for (const from of Object.keys(where)) {
      for (const [to, address] of Object.entries(where)) {
        if (to !== from) links.set(`${from} ${to}`, await openSlowLink(address, systemPorts))
      }
    }
    return new Net(where, links)
  }

  #link(from: string, to: string): SlowLink {
    return this.#links.get(`${from} ${to}`)!
  }

  /** The addresses at which a node reaches each of the others. */
  routesOf(from: string): Routes {
    const others = Object.entries(this.#where).filter(([to]) => to !== from)
    return Object.fromEntries(others.map(([to, address]) => [address, this.#link(from, to).address]))
  }

  /** Drops all data from one node to the other; connections stay open. */
  silence(from: string, to: string): void {
    const forward = this.#link(from, to)
    const backward = this.#link(to, from)
    this.#parted += forward.connections + backward.connections
    void forward.silence('forward')
    void backward.silence('backward')
  }

  /** Resets connections between the two nodes, and refuses new ones. */
  cut(one: string, other: string): void {
    for (const link of [this.#link(one, other), this.#link(other, one)]) {
      this.#parted += link.connections
      link.cut()
    }
  }

  /** Resets all connections of a node; new ones are possible at once. */
  async reset(name: string): Promise<void> {
    const links = [...this.#links].filter(([pair]) => pair.split(' ').includes(name)).map(([, link]) => link)
    for (const link of links) {
      this.#parted += link.connections
      link.cut()
    }
    await Promise.all(links.map((link) => link.open()))
  }

  throttle(from: string, to: string, bytesPerSecond: number): void {
    this.#link(from, to).throttle(bytesPerSecond)
  }

  delay(from: string, to: string, ms: number): void {
    this.#link(from, to).delay(ms)
  }

  /** Loses the packets of more than `bytes` from one node to the other. */
  limitPackets(from: string, to: string, bytes: number): void {
    this.#link(from, to).limitPackets('forward', bytes)
    this.#link(to, from).limitPackets('backward', bytes)
  }

  /**
   * Whether the process of a node is running: otherwise connections to it are refused, as without a listening
   * process.
   */
  isThere(name: string, is: boolean): void {
    for (const [pair, link] of this.#links) {
      const [, to] = pair.split(' ')
      if (to === name) void link.leadTo(is ? this.#where[name] : undefined).catch(() => undefined)
    }
  }

  /** Restores all links. */
  async heal(): Promise<void> {
    const opening = [...this.#links.values()].map((link) => {
      link.throttle(Infinity)
      link.delay(0)
      link.limitPackets('forward', Infinity)
      link.limitPackets('backward', Infinity)
      return link.open()
    })
    await Promise.all(opening)
  }

  get counts(): NetCounts {
    let passedBytes = 0
    for (const { passed } of this.#links.values()) passedBytes += passed.forward + passed.backward
    return { parted: this.#parted, passedBytes }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#links.values()].map((link) => link.close()))
  }
}
