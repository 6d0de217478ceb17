/**
 * The links between all nodes of a cluster, one for each pair of dialling and dialled node. Nodes know each
 * other by addresses at which nothing listens, the same from run to run; each dials them through links of its
 * own.
 */
import type { SystemPorts } from '../system/system-ports.ts'
import { type Link, openLink } from './links.ts'

/** A name for this machine at which nothing listens, so that no link can be bypassed. */
const addressFor = (name: string): string => `${name}.localhost:4100`

export class Mesh {
  readonly members: Readonly<Record<string, string>>
  readonly #links: ReadonlyMap<string, ReadonlyMap<string, Link>>

  private constructor(names: readonly string[], links: ReadonlyMap<string, ReadonlyMap<string, Link>>) {
    this.members = Object.fromEntries(names.map((name) => [name, addressFor(name)]))
    this.#links = links
  }

  static async open(names: readonly string[], system: SystemPorts): Promise<Mesh> {
    const links = new Map<string, Map<string, Link>>()
    for (const from of names) {
      const nodeLinks = new Map<string, Link>()
      links.set(from, nodeLinks)
      for (const to of names) if (to !== from) nodeLinks.set(to, await openLink(undefined, system))
    }
    return new Mesh(names, links)
  }

  /** The address at which this node dials each other one, by the address under which that is known. */
  dialOf(from: string): Readonly<Record<string, string>> {
    const nodeLinks = [...this.#links.get(from)!]
    return Object.fromEntries(nodeLinks.map(([to, { address }]) => [this.members[to]!, address]))
  }

  /** Points all links to a node at its current address, or at none while it does not listen. */
  async lead(to: string, address: string | undefined): Promise<void> {
    await Promise.all(this.#towards(to).map((link) => link.leadTo(address)))
  }

  /** Blocks all traffic from and to this node. */
  async isolate(name: string): Promise<void> {
    await Promise.all(this.#around(name).map((link) => link.silence()))
  }

  /** Opens all links. */
  async heal(): Promise<void> {
    await Promise.all(
      [...this.#links.values()].flatMap((nodeLinks) => [...nodeLinks.values()]).map((link) => link.open()),
    )
  }

  async close(): Promise<void> {
    await Promise.all(
      [...this.#links.values()].flatMap((nodeLinks) => [...nodeLinks.values()]).map((link) => link.close()),
    )
  }

  #around(name: string): readonly Link[] {
    return [...this.#links.get(name)!.values(), ...this.#towards(name)]
  }

  #towards(name: string): readonly Link[] {
    return [...this.#links.values()].flatMap((nodeLinks) => nodeLinks.get(name) ?? [])
  }
}
