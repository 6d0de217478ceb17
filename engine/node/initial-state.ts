/** The state at index 0 of a log: the membership that the cluster was founded with. */
import { idOf } from '../helpers/address.ts'
import { ConcordError } from '../../core/errors.ts'
import type { Clock, Entropy, Founding, IdentityStore, NodeDescriptor } from '../ports.ts'
import type { Membership, SnapshotMeta } from '../../core/raft/index.ts'

/** The state before the first entry; it has no members while the node belongs to no cluster. */
export function beginning(founding: Founding | null): SnapshotMeta {
  const wallTime = founding?.foundedAt ?? 0
  return { index: 0, term: 0, clusterTime: 0, wallTime, membership: foundersOf(founding?.members ?? []) }
}

/**
 * The position after which a node's log begins: that of its newest snapshot, or else `first`, the result of `beginning`.
 * A snapshot at index 0 does not count. The node may have taken it before it entered its cluster, and it then lists no
 * members.
 */
export const startOfLog = (newest: SnapshotMeta | undefined, first: SnapshotMeta): SnapshotMeta =>
  newest !== undefined && newest.index > 0 ? newest : first

function foundersOf(members: readonly NodeDescriptor[]): Membership {
  const voters = members.map(idOf)
  const infos = Object.fromEntries(members.map((member) => [idOf(member), descriptorOf(member)]))
  return { voters, outgoing: [], learners: [], members: infos, removed: [] }
}

/** A copy without any other fields of the object. */
export const descriptorOf = ({ name, incarnation, address }: NodeDescriptor): NodeDescriptor => ({
  name,
  incarnation,
  address,
})

/** The founding of this node's cluster; null while it belongs to none. */
export const foundingOf = ({ clusterId, founding }: IdentityStore): Founding | null =>
  clusterId === '' ? null : founding

/**
 * The cluster of a node that is configured without peers: the one it belongs to, or one that it founds alone,
 * without connections in either direction.
 *
 * @throws `IDENTITY_MISMATCH` when it has accepted to found another cluster: nothing is changed.
 */
export async function alone(identity: IdentityStore, clock: Clock, entropy: Entropy): Promise<Founding> {
  const { name, incarnation, clusterId, founding: storedFounding } = identity
  if (storedFounding !== null && clusterId !== '') return storedFounding
  if (storedFounding !== null) {
    const others = storedFounding.members.map((member) => member.name).join(', ')
    const message = `this node has accepted to found a cluster of ${others}; start it with the same cluster section, or on an empty directory`
    throw new ConcordError('IDENTITY_MISMATCH', message, { details: { field: 'cluster', expected: others } })
  }
  const founding = {
    id: entropy.id(),
    by: { name, incarnation },
    attempt: 1,
    members: [{ name, incarnation, address: '' }],
    foundedAt: clock.wallMs(),
  }
  await identity.update({ founding, clusterId: founding.id })
  return founding
}
