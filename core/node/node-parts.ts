/**
 * The parts of a node. Each does one part of the work of a turn, and reaches the rest of the node through the
 * interface in node-context.ts.
 */
import { Applying } from './apply.ts'
import { ClusterChanges } from './cluster/cluster-changes.ts'
import { CommitTimes } from './status/commit-times.ts'
import { MemberQueries } from './cluster/member-queries.ts'
import type { DriverEvents, DriverLimits, DriverPorts, DriverStart } from './node-state.ts'
import { Expiry } from './expiry.ts'
import { Forwarding } from './forward.ts'
import { Installs } from './snapshots/installs.ts'
import { CommandIntake } from './intake.ts'
import { MemoryQuota, NO_MEMORY_LIMITS } from './memory-quota.ts'
import { MissingChanges } from './snapshots/missing-changes.ts'
import { Proposals } from './proposals.ts'
import { Reading } from './read.ts'
import { ReplicationTimes } from './status/replication-times.ts'
import { Room } from './disk-space.ts'
import { SliceFailures } from './cluster/slice-failures.ts'
import { Snapshots } from './snapshots/snapshots.ts'
import { Ticker } from './ticker.ts'
import type { NodeContext } from './node-context.ts'
import { Writing } from './writing.ts'

export interface NodeParts {
  readonly proposals: Proposals
  readonly commitTimes: CommitTimes
  readonly replicationTimes: ReplicationTimes
  readonly room: Room
  readonly memory: MemoryQuota
  readonly snapshots: Snapshots
  readonly intake: CommandIntake
  readonly forwarding: Forwarding
  readonly writing: Writing
  readonly installs: Installs
  readonly changes: ClusterChanges
  /** Absent when no plugin reads changes. */
  readonly missingChanges: MissingChanges | undefined
  readonly memberQueries: MemberQueries
  readonly sliceFailures: SliceFailures
  readonly applying: Applying
  readonly expiry: Expiry
  readonly ticker: Ticker
  readonly reading: Reading
}

export function nodePartsOf(
  start: DriverStart,
  ports: DriverPorts,
  limits: DriverLimits,
  events: DriverEvents,
  context: NodeContext,
): NodeParts {
  const { clock, telemetry, log, network, changeLog } = ports
  const proposals = new Proposals(limits)
  const snapshots = new Snapshots(ports, limits.snapshotLogBytes, context)
  const installs = new Installs(ports, start.slices, context)
  const memory = new MemoryQuota(context, network, limits.memory ?? NO_MEMORY_LIMITS, (level, status) =>
    events.memory?.(level, status),
  )
  const memberQueries = new MemberQueries(context, network, start, memory.own)
  const { divergence } = memberQueries
  const expiry = new Expiry(context, telemetry.event('ttl.cleanup'))
  const intake = new CommandIntake(proposals, log, memory, limits.queueBytes, context)
  const sliceFailures = new SliceFailures(
    context,
    {
      log: (encode, timeoutMs) => intake.proposeFollowUp(encode, { deadlineMs: context.nowMs() + timeoutMs }),
      report: (failure, count) => events.sliceFailed?.(failure, count),
    },
    start.machine.appliedIndex,
    start.sliceHistory,
  )
  return {
    proposals,
    commitTimes: new CommitTimes(telemetry.event('log.commit'), () => context.nowMs()),
    replicationTimes: new ReplicationTimes(telemetry.event('log.replicate'), () => context.nowMs()),
    room: new Room(log, (isFull, isOutOfFiles) => events.space(isFull, isOutOfFiles)),
    memory,
    snapshots,
    intake,
    forwarding: new Forwarding(context, proposals, ports),
    writing: new Writing(ports, context),
    installs,
    changes: new ClusterChanges(context, network, limits.voters, (successor) => events.slowDisk?.(successor)),
    missingChanges: changeLog && new MissingChanges(changeLog, network, context),
    memberQueries,
    sliceFailures,
    applying: new Applying(
      start,
      ports,
      { proposals, snapshots, installs, divergence, sliceFailures },
      events,
    ),
    expiry,
    ticker: new Ticker(clock, context),
    reading: new Reading(context, ports, expiry),
  }
}
