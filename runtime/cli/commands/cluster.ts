/**
 * The commands with which an operator inspects and changes a cluster. Each function connects to a running node
 * (`withNode`), calls it, and prints the result. `cli.show` prints either its first argument as JSON, or the text for
 * people, depending on the output format.
 *
 * The nodes of a cluster are its members. A member is a voter or a learner. Voters elect one of themselves as the
 * leader, which orders the writes, and a majority of them must store each write. A learner keeps a copy of the data,
 * but does not vote. Elections are numbered, and that number is called the term.
 */
import type { Member } from '../../../core/api/status.ts'
import type { Cli } from '../cli.ts'
import { confirmChange } from '../confirm.ts'
import { withNode } from '../connection.ts'
import type { Column } from '../text.ts'

const COLUMNS: readonly Column<Member & { readonly version: string | null }>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: (member) => (member.leader ? 'leader' : member.role) },
  { title: 'VERSION', cell: ({ version }) => version ?? '-' },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'ID', cell: ({ id }) => id, flexible: true },
]

/** Lists the members, each with the version of Concord that it runs. */
export async function members(cli: Cli): Promise<void> {
  await withNode(cli, async ({ cluster }) => {
    // The node knows the list of members itself. For the versions, `status` asks every member, and waits a second for
    // one that does not respond. If that call fails, for example under a shorter `--timeout`, print the list without
    // versions.
    const [listed, states] = await Promise.all([cluster.members(), cluster.status().catch(() => [])])
    const versions = new Map(states.map(({ id, state }) => [id, state?.version]))
    const rows = listed.map((member) => ({ ...member, version: versions.get(member.id) ?? null }))
    cli.rows(rows, COLUMNS)
  })
}

export async function add(cli: Cli, address: string): Promise<void> {
  await withNode(cli, async (node) => {
    const { member } = await node.cluster.addMember(address)
    cli.show({ member, added: true }, () => `${member} is a member`)
  })
}

export async function remove(cli: Cli, name: string): Promise<void> {
  await confirmChange(cli, `remove ${JSON.stringify(name)} from the cluster permanently?`)
  await withNode(cli, async (node) => {
    await node.cluster.removeMember(name)
    cli.show({ member: name, removed: true }, () => `removed ${name}`)
    cli.hint('Its node stops. To use the machine again, start it on an empty data directory.')
  })
}

export async function promote(cli: Cli, name: string): Promise<void> {
  await withNode(cli, async (node) => {
    await node.cluster.promote(name)
    cli.show({ member: name, role: 'voter' }, () => `${name} is a voter now`)
  })
}

export async function demote(cli: Cli, name: string): Promise<void> {
  await withNode(cli, async (node) => {
    await node.cluster.demote(name)
    cli.show({ member: name, role: 'learner' }, () => `${name} is a learner now and does not vote`)
  })
}

/**
 * How long `leave` waits without `--timeout`. It equals the default of `leaveMs` in the `autopilot` plugin, which is
 * how long a closing node waits for the same handover.
 */
const LEAVE_MS = 20_000

/** Prepares the node for a shutdown: other members take over its vote and, if it is the leader, its leadership. */
export async function leave(cli: Cli): Promise<void> {
  await withNode(cli, async (node) => {
    const { member } = await node.cluster.leave({ timeoutMs: cli.timeoutMs ?? LEAVE_MS })
    cli.show({ member, left: true }, () => `${member} has no vote, and may be stopped`)
  })
}

/**
 * Makes the node save a snapshot of its data, so that it can drop old entries from its log. The output says how far the
 * snapshot reaches: `index` is the number of its last log entry, and `revision` is the number of its last write. The
 * node finishes the snapshot even if the caller stops waiting.
 */
export async function snapshot(cli: Cli): Promise<void> {
  await withNode(cli, async (node) => {
    const taken = await node.cluster.snapshot()
    cli.show(taken, () => `snapshot at index ${taken.index}, revision ${taken.revision}`)
  })
}

/** Prints the leader as this node knows it. With PostgreSQL as the storage, prints whether the database responds. */
export async function leader(cli: Cli): Promise<void> {
  await withNode(cli, async (node) => {
    const { leader: id, term, storage } = await node.status()
    cli.show({ leader: id, term }, () => {
      if (storage.kind === 'postgres')
        return `PostgreSQL orders the writes, and ${id === null ? 'does not respond' : 'responds'}`
      return id === null ? `no leader is known (term ${term})` : `${id} (term ${term})`
    })
  })
}

/** Makes the voter `name` the leader. Without a name, Concord chooses the voter that is most up to date. */
export async function transfer(cli: Cli, name: string | undefined): Promise<void> {
  await withNode(cli, async (node) => {
    const { leader: id } = await node.cluster.transferLeadership(name)
    cli.show({ leader: id }, () => (id === null ? 'handed over; no new leader is known yet' : `${id} leads`))
  })
}
