/**
 * Decides who founds a new cluster. The "founders" are its first voters, and the founder whose name sorts first is the
 * "coordinator". The coordinator chooses the founders by its plan, and each node that it asks checks that choice against
 * its own plan. A node is identified by its name and its "incarnation", an id that is generated with its data directory.
 */
import { descriptorOf } from '../../node/initial-state.ts'
import type { Founding, NodeDescriptor } from '../../ports.ts'
import type { Search } from './node-search.ts'

/**
 * Says who the founders are: the nodes with these names, or the first `count` by name among the nodes that are found.
 */
export type BootstrapPlan =
  | { readonly kind: 'members'; readonly names: readonly string[] }
  | { readonly kind: 'expect'; readonly count: number }

/** Why a node belongs to no cluster yet. */
export interface Waiting {
  /** In words that complete "waits for". */
  readonly problem: string
  /** The errors that explain the problem. */
  readonly causes?: readonly string[]
}

type Named = Pick<NodeDescriptor, 'name' | 'incarnation'>

export const isSameNode = (a: Named, b: Named): boolean =>
  a.name === b.name && a.incarnation === b.incarnation

export const isFounder = (node: Named, { members }: Founding): boolean =>
  members.some((member) => isSameNode(member, node))

/**
 * Returns the founders, sorted by name, or why they cannot be chosen yet.
 *
 * @param witnesses the nodes of `seen` that must accept the founding even if they are not founders.
 */
export function chooseFounders(
  self: NodeDescriptor,
  plan: BootstrapPlan,
  { seen, errors, gap }: Search,
  witnesses: readonly NodeDescriptor[],
): NodeDescriptor[] | Waiting {
  if (gap !== undefined) return { problem: gap, causes: errors }
  const nodes = [self, ...seen.map(descriptorOf)].sort((a, b) => (a.name < b.name ? -1 : 1))
  const duplicate = nodes.find(({ name }, at) => nodes[at - 1]?.name === name)
  if (duplicate !== undefined) {
    const problem = `one of the two nodes named ${duplicate.name} to stop: each needs a node.id of its own`
    return { problem }
  }
  if (plan.kind === 'members') {
    const missing = plan.names.filter((name) => nodes.every((node) => node.name !== name))
    if (missing.length > 0) return { problem: `${missing.join(', ')} to answer`, causes: errors }
    return nodes.filter(({ name }) => plan.names.includes(name))
  }
  const { count } = plan
  const allMustAccept = witnesses.length === seen.length
  // Unless all nodes must accept, a second cluster is prevented only if any two groups of founders share a node.
  // That needs fewer than twice `count` nodes. With a count of 3, six nodes could form two separate groups.
  if (!allMustAccept && nodes.length >= 2 * count) {
    const problem = `${nodes.length} candidates to become fewer than twice ${count}, which could found two clusters`
    return { problem }
  }
  const missingCount = count - nodes.length
  if (missingCount > 0)
    return { problem: `${missingCount} more of ${count} nodes (cluster.expect) to answer`, causes: errors }
  return nodes.slice(0, count)
}

/** Checks a founding against this node's name and plan. Returns why it does not fit, or undefined if it does. */
export function problemWith(
  founding: Founding,
  self: NodeDescriptor,
  plan: BootstrapPlan,
  witness: NodeDescriptor | undefined,
): string | undefined {
  const { by, members } = founding
  const names = members.map(({ name }) => name)
  if (witness !== undefined && !isSameNode(witness, self))
    return `expected ${witness.name}, found ${self.name}`
  if (witness === undefined && !isFounder(self, founding))
    return `${self.name}/${self.incarnation} is not among the founders ${names.join(', ')}`
  if (!isSameNode(members[0]!, by)) return `${by.name} is not the first of the founders`
  if (plan.kind === 'expect')
    return names.length === plan.count ? undefined : `expected ${plan.count} founders, found ${names.length}`
  const hasSameNames = names.length === plan.names.length && plan.names.every((name) => names.includes(name))
  if (hasSameNames) return undefined
  return `expected the founders ${plan.names.join(', ')}, found ${names.join(', ')}`
}
