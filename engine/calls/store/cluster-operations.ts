/**
 * Implements `db.status` and the methods of `db.cluster`, such as adding a member or transferring the leadership. Each
 * method is declared as a `StoreOperation`: its name, parameters and options, and a `run` function. Its `target` picks
 * the argument that the call's events name. store-methods.ts combines this list with the operations on keys.
 *
 * This file checks the arguments, and has each call authorized ("admitted") by the hooks of plugins. Most of the real
 * work is done by `log`, the node's replicated log. Calls that only report need the permission `read`, and the others
 * need `admin`.
 *
 * A hook may base its decision on a stored key, such as the record of the caller's token. But this node may lag behind,
 * and not know yet that the token was revoked. So if a hook has relied on such a key, an `admin` call gets further
 * checks:
 *
 * - Before the call begins, the node waits until its state is confirmed to be current (`log.readPoint`), and
 *   authorizes the call again.
 * - The token may still be revoked after that. So the calls that use `operate`, and `cluster.retire`, send along the
 *   revision of the key (`permissions`). The leader or the state machine refuses a call whose `permissions` are out of date. If
 *   the call has had no effect yet, `withCurrentPermissions` authorizes it again and retries.
 */
import { type Call, NO_DETAILS, OPTIONS, throwIfAborted, withGrace } from '../options/call-options.ts'
import type { Status } from '../../../core/api/status.ts'
import { describe, invalidArgument } from '../../../core/base/arguments.ts'
import { encodeBody } from '../../../core/codec/index.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { type Admitted, admitLinearizably } from '../access/admission.ts'
import { AbortError, ConcordError, messageOf } from '../../../core/errors.ts'
import { type RetireDone, USERS, encodeSliceRetire } from '../../../core/machine/index.ts'
import { isAddress } from '../../helpers/address.ts'
import type { AdminRequest, AdminResult } from '../../node/admin.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import { restrictedMember, restrictedStatus } from '../access/hidden-keys.ts'
import { storeOperation, type StoreOperation } from './store-operation.ts'
import type { Backend } from '../backend.ts'
import { cannotBeGuarded } from '../options/guard.ts'

const ADMIN = [{ permission: 'admin' }] as const
const READ = [{ permission: 'read' }] as const

/** Requires the permission `admin`. Refuses a guard (a condition on a key), which these calls cannot honour. */
function admit({ log, admission }: Backend, name: string, call: Call): Admitted | Promise<Admitted> {
  if (call.guard !== undefined) throw cannotBeGuarded(`cluster.${name}`)
  return admitLinearizably(log, admission, name, ADMIN, call)
}

/** Has the leader carry out an operation, from any node. */
async function operate(
  backend: Backend,
  name: string,
  change: AdminRequest,
  call: Call,
): Promise<AdminResult> {
  const { log } = backend
  const admitted = await admit(backend, name, call)
  return continueInBackground(log, call, 'the change of the cluster', () =>
    withCurrentPermissions(backend, admitted, call, ({ permissions }) =>
      log.operate(change, { ...call, permissions }),
    ),
  )
}

const named = (input: unknown): string | undefined => (typeof input === 'string' ? input : undefined)

/** Declares a method that takes the name of a member, and has the leader remove, promote or demote that member. */
const ofMember = (name: string, kind: 'remove' | 'promote' | 'demote'): StoreOperation =>
  storeOperation<string>({
    name: `cluster.${name}`,
    params: { member: 'data' },
    target: named,
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'void',
    run: async (backend, call, member) =>
      void (await operate(backend, name, { kind, member: checkMember(member) }, call)),
  })

/**
 * Returns a copy of the status, so that the caller cannot change objects that belong to the node or its plugins. For a
 * caller that may read only some keys, the counts cover only those keys, and the hash of the state is hidden.
 */
function statusFor(
  { log, status }: Backend,
  { caller }: Call,
  { request: { visiblePrefixes } }: Admitted,
): Status {
  const copy = copyArgument(status({ mayReadAllKeys: visiblePrefixes === undefined }))
  const shown = caller === 'client' ? { ...copy, reports: sendableReports(copy.reports) } : copy
  return visiblePrefixes === undefined ? shown : restrictedStatus(shown, log.machine.users, visiblePrefixes)
}

/**
 * Replaces each report of a plugin that cannot be sent to a client, for example because it contains an `Error`. The
 * whole status would otherwise fail, and with it `concord health`.
 */
function sendableReports(reports: Status['reports']): Status['reports'] {
  const sendable = { ...reports }
  for (const [plugin, report] of Object.entries(sendable)) {
    try {
      encodeBody(report)
    } catch (error) {
      sendable[plugin] = { trouble: `the report is not plain data: ${messageOf(error)}` }
    }
  }
  return sendable
}

/** The status once this node has applied every write that was acknowledged before the call. */
async function linearizableStatus(backend: Backend, call: Call): Promise<Status> {
  const { log, admission } = backend
  const admitted = await admission.admitOrRefresh(log, 'status', READ, call)
  await log.readPoint(call.consistency, 0, call)
  return statusFor(backend, call, admission.recheck(admitted))
}

export const clusterOperations: readonly StoreOperation[] = [
  storeOperation({
    name: 'status',
    params: {},
    options: OPTIONS.status,
    effect: 'read',
    result: 'data',
    run: (backend, call) => {
      throwIfAborted(call)
      if ((call.ownConsistency ?? 'eventual') !== 'eventual') return linearizableStatus(backend, call)
      return statusFor(backend, call, backend.admission.admit('status', READ, call))
    },
  }),
  storeOperation({
    name: 'cluster.members',
    params: {},
    options: OPTIONS.call,
    effect: 'read',
    result: 'data',
    run: ({ log, admission }, call) => {
      throwIfAborted(call)
      admission.admit('members', READ, call)
      return log.members(call).then(copyArgument)
    },
  }),
  storeOperation({
    name: 'cluster.status',
    params: {},
    options: OPTIONS.call,
    effect: 'read',
    result: 'data',
    run: ({ log, admission }, call) => {
      const { visiblePrefixes } = admission.admit('members', READ, call).request
      const members = log.within(log.memberStates(call), call).then(copyArgument)
      return visiblePrefixes === undefined ? members : members.then((all) => all.map(restrictedMember))
    },
  }),
  storeOperation<string>({
    name: 'cluster.addMember',
    params: { address: 'data' },
    target: named,
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'data',
    run: async (backend, call, address) => {
      const change = { kind: 'add', address: checkAddress(address) } as const
      const { member } = await operate(backend, 'addMember', change, call)
      return { member: member! }
    },
  }),
  ofMember('removeMember', 'remove'),
  ofMember('promote', 'promote'),
  ofMember('demote', 'demote'),
  storeOperation<string | null | undefined>({
    name: 'cluster.transferLeadership',
    params: { to: 'optional' },
    target: named,
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'data',
    run: (backend, call, to) => {
      const change = { kind: 'transfer', to: to === undefined ? null : checkMember(to) } as const
      return operate(backend, 'transferLeadership', change, call)
    },
  }),
  storeOperation({
    name: 'cluster.leave',
    params: {},
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'data',
    run: async (backend, call) => {
      await admit(backend, 'leave', call)
      throwIfAborted(call)
      await backend.leave(call)
      return { member: backend.status({ mayReadAllKeys: false }).node.id }
    },
  }),
  storeOperation({
    name: 'cluster.snapshot',
    params: {},
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'data',
    run: async (backend, call) => {
      await admit(backend, 'snapshot', call)
      return continueInBackground(backend.log, call, 'the snapshot', () => backend.log.snapshot())
    },
  }),
  storeOperation<string>({
    name: 'cluster.retire',
    params: { plugin: 'data' },
    target: named,
    options: OPTIONS.call,
    effect: 'cluster',
    result: 'data',
    run: (backend, call, plugin) => {
      // Retiring a plugin lets nodes start without it. It is a command in the log, so it does not use `operate`.
      checkPluginName(plugin)
      const retire = async (admitted: Admitted): Promise<unknown> => {
        const done = await withCurrentPermissions(backend, admitted, call, ({ request, permissions }) => {
          const header = { space: USERS, actor: request.actor, permissions }
          return backend.log.propose<RetireDone>((writer) => encodeSliceRetire(writer, header, plugin), call)
        })
        const pending = await backend.log.confirmRetirement(call)
        return pending.length === 0 ? done : { ...done, pending }
      }
      const admitting = admit(backend, 'retire', call)
      return admitting instanceof Promise ? admitting.then(retire) : retire(admitting)
    },
  }),
]

/**
 * Runs `attempt`, and retries it after a `RIGHTS_CHANGED` that had no effect. That error means that the stored key on
 * which the authorization relied has changed. So before each retry, the node catches up with the leader and authorizes
 * the call again. Rejects if the caller has lost the permission.
 */
async function withCurrentPermissions<R>(
  { log, admission }: Backend,
  first: Admitted,
  call: Call,
  attempt: (admitted: Admitted) => Promise<R>,
): Promise<R> {
  for (let admitted = first; ; admitted = admission.recheck(admitted)) {
    try {
      return await attempt(admitted)
    } catch (error) {
      const isOutdated =
        ConcordError.is(error) && error.code === 'RIGHTS_CHANGED' && error.outcome === 'not-applied'
      if (!isOutdated) throw error
      await log.readPoint('strong', 0, call)
    }
  }
}

/**
 * Starts `work`, and waits for it until the call times out or is aborted. The work may continue after that, so the
 * error has the outcome `unknown`. A timeout is retryable, although a retry may find the work done already.
 */
async function continueInBackground<R>(
  log: ReplicatedLog,
  call: Call,
  subject: string,
  work: () => Promise<R>,
): Promise<R> {
  throwIfAborted(call)
  try {
    return await log.within(work(), withGrace(call))
  } catch (error) {
    if (error instanceof AbortError) throw new AbortError(error.cause, 'unknown')
    if (!ConcordError.is(error) || error.code !== 'TIMEOUT') throw error
    const options = { outcome: 'unknown', retryable: true } as const
    throw new ConcordError(
      'TIMEOUT',
      `${subject} did not finish in time; it continues in the background`,
      options,
    )
  }
}

function checkMember(member: unknown): string {
  if (typeof member === 'string' && member !== '' && member.isWellFormed()) return member
  const message = `found ${describe(member)}, expected the name of a member`
  throw new ConcordError('INVALID_ARGUMENT', message, { details: { field: 'member' } })
}

function checkAddress(address: unknown): string {
  if (typeof address === 'string' && isAddress(address)) return address
  const message = `found ${describe(address)}, expected host:port, where the node listens for peers; an IPv6 host in brackets`
  throw new ConcordError('INVALID_ARGUMENT', message, { details: { field: 'address' } })
}

function checkPluginName(plugin: unknown): void {
  if (typeof plugin === 'string' && plugin !== '' && plugin.isWellFormed()) return
  throw invalidArgument('retire', plugin, 'the name of a plugin', NO_DETAILS)
}
