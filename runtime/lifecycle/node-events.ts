/**
 * Makes what happens inside a node visible outside it. The code that replicates and applies writes reports events, such
 * as a new leader or a full disk, to one `NodeListener`. This file builds that listener. Depending on the event, it
 * writes a log message, emits a telemetry event, calls the hook functions of plugins, or notifies the listeners of
 * `db.on`. A few events also act on the node: `failed`, for example, stops it.
 *
 * `isWanted` of a telemetry event is true while somebody listens to that event. `node()[CONTROL]` is the node's
 * internal interface.
 */
import { appliedBatch } from '../../core/hooks/applied.ts'
import type { Hooks } from '../../core/hooks/hooks.ts'
import type { ReplicatedLog } from '../../engine/node/replicated-log.ts'
import type { NodeListener } from '../../engine/node/node-state.ts'
import { memoryQuotaWarning } from '../../engine/node/quota-reports.ts'
import type { Peering } from '../../engine/raft-driver/peers/peering.ts'
import type { OpenNode } from './embedded-node.ts'
import type { Log } from '../../engine/plugin-host/context-types.ts'
import type { Clock } from '../../engine/ports.ts'
import type { Telemetry } from '../../core/telemetry.ts'
import type { Membership } from '../../core/raft/index.ts'
import { CONTROL, KEY_LOCKS } from '../../engine/calls/store/internal.ts'

/** The time between two `cluster.status` events. */
const STATUS_MS = 10_000
/** This many failures of a plugin's replicated code are all logged. After that, only the 16th, 32nd and so on are. */
const LOGGED_FAILURES = 10

export interface ListenerParts {
  /** The id of this node in the membership. */
  readonly id: string
  readonly hooks: Hooks
  readonly log: Log
  readonly telemetry: Telemetry
  /** The connections to other nodes. Undefined on a node that is configured without peers. */
  readonly peering: Peering | undefined
  /** The names in `cluster.members`; undefined when there are none. */
  readonly configured: readonly string[] | undefined
  /** False on PostgreSQL, where the database stands in for the leader. */
  readonly hasElections: boolean
  /** Undefined while the node is being opened. */
  readonly node: () => OpenNode | undefined
}

export function nodeListener({
  id,
  hooks,
  log,
  telemetry,
  peering,
  configured,
  hasElections,
  node,
}: ListenerParts): NodeListener {
  const stall = telemetry.event('node.stall')
  const change = telemetry.event('state.change')
  const members = telemetry.event('members.change')
  let lastMembers = ''
  const created = telemetry.event('snapshot.created')
  const installed = telemetry.event('snapshot.installed')
  const restored = telemetry.event('state.restored')
  const space = telemetry.event('storage.space')
  const differs = telemetry.event('state.differs')
  const pluginFailed = telemetry.event('plugin.failed')
  let lastDifference: string | undefined
  return {
    wantsChanges: () => hooks.applied.isUsed(),
    applied: (entry, revision, changes, replay) =>
      hooks.applied.call(appliedBatch(entry, changes, revision, replay)),
    // Transactions have failed to commit because these keys had changed. Report that to the node's key locks, which
    // make transactions on the same key wait for each other.
    conflicts: (keys) => {
      for (const key of keys) node()?.[KEY_LOCKS].failed(key)
    },
    leadership: ({ role, term, leader, established }) => {
      if (hasElections) log.info({ role, term, leader, established }, 'leadership')
      if (change.isWanted) change.emit({ role, term, leader })
      if (established) peering?.leads()
      // A newly elected leader cannot commit at once. It is `established` when it can. Until then, do not tell plugins
      // and listeners that this node leads.
      if (role !== 'leader' || established)
        node()?.[CONTROL].emitLeader({ leader, term, isSelf: leader === id })
    },
    stall: (durationMs) => {
      log.warn({ durationMs: Math.round(durationMs) }, 'the event loop was blocked')
      if (stall.isWanted) stall.emit({ durationMs })
      node()?.[CONTROL].emitStall({ durationMs })
    },
    snapshot: ({ meta, sizeBytes, durationMs }) => {
      log.info({ index: meta.index, sizeBytes, durationMs: Math.round(durationMs) }, 'snapshot taken')
      if (created.isWanted) created.emit({ index: meta.index, sizeBytes, durationMs })
    },
    space: (isFull, isOutOfFiles) => {
      if (isFull && isOutOfFiles === true) {
        log.warn('too many files are open (ulimit -n): new writes are refused until some are closed')
      } else if (isFull) {
        log.warn('the volume is full: new writes are refused until there is space for the log')
      } else log.info('there is space for the log again: writes are accepted')
      if (space.isWanted) space.emit({ isFull })
    },
    memory: (level, status) => {
      if (level === 'ok') log.info({ ...status }, 'memory: the store uses less than 80 % of its quota again')
      else log.warn({ ...status }, memoryQuotaWarning(status))
    },
    slowDisk: (successor) =>
      log.warn(
        { successor },
        "the disk is much slower than the other voters': leadership goes to one of them",
      ),
    unreadableLog: (error) =>
      log.warn(
        { err: error },
        'cannot read the log for a follower: it gets a snapshot instead. Check the disk',
      ),
    damagedSnapshot: (error) =>
      log.warn({ err: error }, 'the snapshot for a follower is damaged: a new one is taken. Check the disk'),
    membership: (membership) => {
      const { voters, learners } = membership
      log.info({ voters, learners }, 'membership')
      // Emit the event only if the lists have changed. A change of voters takes two entries of the replicated log, and
      // both report the same members.
      const now = JSON.stringify({ voters, learners })
      if (now !== lastMembers && members.isWanted) members.emit({ voters, learners })
      lastMembers = now
      const difference = differingMembers(configured, membership, id)
      if (difference !== undefined && difference !== lastDifference) log.warn(difference)
      lastDifference = difference
      peering?.membership(membership)
    },
    // The members have compared hashes of their states, and not all were equal.
    differing: (comparison) => {
      log.error({ ...comparison }, 'not all members had the same state')
      if (differs.isWanted) differs.emit(comparison)
    },
    // Some limits are replicated, so all members use the same values. Those in this node's config differ from them.
    disagreed: (values, reason) =>
      log.warn({ configured: values }, `limits of this config are not in effect: ${reason}`),
    // A "slice" is a plugin's part of the replicated state, with the code that updates it on every member.
    sliceDisagreed: (plugin, reason) =>
      log.warn({ plugin }, `replicated options of plugins.${plugin} are not in effect: ${reason}`),
    pluginInactive: (plugin, reason) =>
      log.warn({ plugin }, `plugins.${plugin} is not active yet: ${reason}`),
    // The node has replaced its state with a snapshot, instead of applying the entries that it had missed.
    installed: ({ meta: { index }, sizeBytes, durationMs }) => {
      node()?.[CONTROL].stateReplaced()
      const text = hasElections ? 'caught up from a snapshot' : 'caught up by a snapshot'
      log.info({ index, durationMs: Math.round(durationMs) }, text)
      if (installed.isWanted) installed.emit({ index, sizeBytes, durationMs })
    },
    restored: (done, isSkip) => {
      node()?.[CONTROL].stateReplaced()
      // `isSkip` marks a restore without any keys, which has only moved the revision (the counter of writes) forward.
      if (isSkip === true) return
      log.info({ ...done }, 'keys restored from a backup')
      if (restored.isWanted) restored.emit(done)
    },
    sliceFailed: ({ plugin, step, index, error }, count) => {
      // Log only the first failures, and then ever fewer. Any client could repeat the failing write, and flood the log.
      if (count <= LOGGED_FAILURES || Number.isInteger(Math.log2(count))) {
        const effect = step === 'expire' ? 'the key has expired without it' : 'the command is refused'
        log.error(
          { plugin, index, count, err: error },
          `the slice of plugin "${plugin}" has failed: ${effect}`,
        )
      }
      if (pluginFailed.isWanted) pluginFailed.emit({ plugin, hook: `slice.${step}`, message: error.message })
    },
    failed: (error) => void node()?.[CONTROL].stop({ reason: 'failed', error }),
  }
}

/**
 * Emits `cluster.status` every ten seconds, if the event has listeners. The timer is cancelled when the node has
 * closed, because it would keep the node's state in memory.
 */
export function emitStatus(
  log: ReplicatedLog,
  clock: Clock,
  telemetry: Telemetry,
  closed: Promise<unknown>,
): void {
  const event = telemetry.event('cluster.status')
  const report = (): void => {
    if (log.isStopped) return
    timer = clock.after(STATUS_MS, report)
    if (!event.isWanted) return
    const { members, commitIndex, appliedIndex, role, memory } = log.status()
    const { revision, users } = log.machine
    event.emit({
      keys: users.count,
      memoryBytes: memory.usedBytes,
      revision,
      memberCount: members.length,
      commitIndex,
      appliedIndex,
      isLeader: role === 'leader',
    })
  }
  let timer = clock.after(STATUS_MS, report)
  void closed.then(() => clock.cancel(timer))
}

/**
 * Returns a warning if `cluster.members` in the config differs from the actual members, and otherwise undefined. A
 * membership that lacks this node is not compared, because it dates from before this node joined.
 *
 * @param configured the names in `cluster.members`; undefined when the config has none.
 */
function differingMembers(
  configured: readonly string[] | undefined,
  { members }: Membership,
  self: string,
): string | undefined {
  if (configured === undefined || !Object.hasOwn(members, self)) return undefined
  const names = new Set(Object.values(members).map(({ name }) => name))
  const unknown = configured.filter((name) => !names.has(name))
  const unnamed = [...names].filter((name) => !configured.includes(name))
  const differences = [
    ...(unknown.length > 0 ? [`it has ${unknown.join(', ')}, which are not members`] : []),
    ...(unnamed.length > 0 ? [`it lacks the members ${unnamed.join(', ')}`] : []),
  ]
  return differences.length === 0
    ? undefined
    : `cluster.members differs from the cluster, and is used only to find other nodes: ${differences.join('; ')}`
}
