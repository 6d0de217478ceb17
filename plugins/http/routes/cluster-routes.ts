/** Routes for the state of the node and its cluster, and for changes of the membership. */
import type { Consistency, Member, Route, RouteCall, Status } from '../../../engine/plugin.ts'
import { exactObject, object, revision } from './schemas.ts'

const TAG = 'Administration'
const timeout = { timeout_ms: { type: 'integer', minimum: 1, maximum: 2_147_483_647 } } as const
const callQuery = object(timeout)
const consistency = {
  type: 'string',
  enum: ['leader', 'strong', 'eventual'],
  description:
    'With `leader` or `strong`, the node catches up with every acknowledged write before it responds. The default is `eventual`, which does not wait.',
} as const

async function status(call: RouteCall): Promise<unknown> {
  return statusData(
    await call.store.status({ consistency: call.query['consistency'] as Consistency | undefined }),
  )
}

/** The fields that clients of the original Elixir library expect, and all others. */
export function statusData(nodeStatus: Status): object {
  const { node, clusterId, storage, members, leader, keys, ...rest } = nodeStatus
  const nodes = members.map((member) => ({
    id: member.id,
    name: member.name,
    address: member.address,
    status: member.leader ? 'leader' : member.role === 'voter' ? 'follower' : member.role,
  }))
  const { dir: _, location: _location, ...publicStorage } = storage
  return {
    node: node.name,
    id: node.id,
    cluster: { id: clusterId, leader, nodes },
    storage: { ...publicStorage, size: keys },
    ...rest,
  }
}

const members = async (call: RouteCall): Promise<readonly Member[]> => call.store.cluster.members()

async function addMember(call: RouteCall): Promise<unknown> {
  const { address } = call.body as { address: string }
  return call.store.cluster.addMember(address)
}

async function removeMember(call: RouteCall): Promise<void> {
  await call.store.cluster.removeMember(call.params['member']!)
}

async function changeMember(call: RouteCall): Promise<void> {
  const { cluster } = call.store
  const { role } = call.body as { role: 'voter' | 'learner' }
  const member = call.params['member']!
  await (role === 'voter' ? cluster.promote(member) : cluster.demote(member))
}

async function transfer(call: RouteCall): Promise<unknown> {
  const { to } = (call.body ?? {}) as { to?: string }
  return call.store.cluster.transferLeadership(to)
}

const snapshot = (call: RouteCall): Promise<unknown> => call.store.cluster.snapshot()

const clusterStatus = async (call: RouteCall): Promise<unknown> => ({
  members: await call.store.cluster.status(),
})

const memberSchema = exactObject({
  id: { type: 'string' },
  name: { type: 'string' },
  address: { type: 'string' },
  role: { enum: ['voter', 'learner', 'process'] },
  leader: { type: 'boolean' },
})
const admin = { tag: TAG, permission: 'admin', query: callQuery } as const
const inPath = exactObject({
  member: { type: 'string', minLength: 1, description: 'Name or full id of the member.' },
})
const refused = { 409: { description: 'The cluster cannot make this change now; nothing was changed.' } }

export const clusterRoutes: readonly Route[] = [
  {
    method: 'GET',
    path: '/status',
    tag: TAG,
    permission: 'store',
    summary: 'Read the state of the node and its cluster',
    query: object({ ...timeout, consistency }),
    responses: {
      200: {
        description: 'The current state. By default, the node responds without contacting other nodes.',
        schema: { type: 'object' },
      },
    },
    examples: [{ summary: 'Status' }],
    handle: status,
  },
  {
    ...admin,
    method: 'GET',
    path: '/cluster',
    permission: 'store',
    summary: 'Read the state of every member',
    responses: {
      200: {
        description: 'A member that does not respond within a second is reported as not reachable.',
        schema: exactObject({ members: { type: 'array', items: { type: 'object' } } }),
      },
    },
    examples: [{ summary: 'The cluster' }],
    handle: clusterStatus,
  },
  {
    ...admin,
    method: 'GET',
    path: '/cluster/members',
    permission: 'store',
    summary: 'List the members of the cluster',
    responses: {
      200: {
        description: 'Voters and learners, or the processes of a store on PostgreSQL.',
        schema: { type: 'array', items: memberSchema },
      },
    },
    examples: [{ summary: 'Members' }],
    handle: members,
  },
  {
    ...admin,
    method: 'POST',
    path: '/cluster/members',
    summary: 'Add the node at an address',
    body: exactObject({
      address: {
        type: 'string',
        minLength: 1,
        description: 'The address at which other members reach the node, as `host:port`.',
      },
    }),
    responses: {
      200: {
        description: 'The node is a member.',
        schema: exactObject({ member: { type: 'string' } }),
      },
      ...refused,
    },
    handle: addMember,
  },
  {
    ...admin,
    method: 'DELETE',
    path: '/cluster/members/:member',
    summary: 'Remove a member permanently',
    params: inPath,
    responses: { 200: { description: 'The member is removed.' }, ...refused },
    handle: removeMember,
  },
  {
    ...admin,
    method: 'PATCH',
    path: '/cluster/members/:member',
    summary: 'Make a member a voter or a learner',
    params: inPath,
    body: exactObject({ role: { enum: ['voter', 'learner'] } }),
    responses: { 200: { description: 'The member has the role.' }, ...refused },
    handle: changeMember,
  },
  {
    ...admin,
    method: 'POST',
    path: '/cluster/leader',
    summary: 'Hand leadership over',
    body: object({
      to: {
        type: 'string',
        description: 'Name or id of a voter. Default: the voter whose log is the most complete.',
      },
    }),
    responses: {
      200: {
        description: 'The new leader.',
        schema: exactObject({ leader: { type: ['string', 'null'] } }),
      },
      ...refused,
    },
    handle: transfer,
  },
  {
    ...admin,
    method: 'POST',
    path: '/cluster/snapshot',
    summary: 'Take a snapshot on the node that receives the request',
    responses: {
      200: {
        description: 'The snapshot is durable, and the log entries that it covers can be deleted.',
        schema: exactObject({ index: { type: 'integer' }, revision }),
      },
    },
    examples: [{ summary: 'Now' }],
    handle: snapshot,
  },
]
