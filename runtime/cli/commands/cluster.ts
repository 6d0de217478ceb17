/** The cluster verbs: members, voters, snapshot, leader. */
import type { Member } from '../../../core/api/types.ts'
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

export async function members(cli: Cli): Promise<void> {
  await withNode(cli, async ({ cluster }) => {
    // A silent member delays the states by a second. A shorter `--timeout` must not fail the list, which the node knows itself.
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

/** The default of `--timeout`: that of the plugin's `leaveMs`. */
const LEAVE_MS = 20_000

export async function leave(cli: Cli): Promise<void> {
  await withNode(cli, async (node) => {
    const { member } = await node.cluster.leave({ timeoutMs: cli.timeoutMs ?? LEAVE_MS })
    cli.show({ member, left: true }, () => `${member} has no vote, and may be stopped`)
  })
}

/** The node finishes the snapshot even if the caller stops waiting. */
export async function snapshot(cli: Cli): Promise<void> {
  await withNode(cli, async (node) => {
    const taken = await node.cluster.snapshot()
    cli.show(taken, () => `snapshot at index ${taken.index}, revision ${taken.revision}`)
  })
}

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

export async function transfer(cli: Cli, name: string | undefined): Promise<void> {
  await withNode(cli, async (node) => {
    const { leader: id } = await node.cluster.transferLeadership(name)
    cli.show({ leader: id }, () => (id === null ? 'handed over; no new leader is known yet' : `${id} leads`))
  })
}
