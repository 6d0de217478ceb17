/** Further bugs that the tests must detect. */
import { edit, type Mutant } from './mutant.ts'

export const otherMutants: readonly Mutant[] = [
  {
    id: 'N01',
    name: 'begins the lease with the responses to a round, not with its start',
    edits: [
      edit('read.ts', 'leader.leaseFrom = time', 'leader.leaseFrom = time === raft.time ? time : raft.time'),
    ],
  },
  {
    id: 'N02',
    name: 'grants votes although it has a current leader',
    edits: [
      edit('election.ts', 'return time.monotonicMs - raft.leaderHeardAtMs < least', 'return least < 0'),
    ],
  },
  {
    id: 'N03',
    name: 'reads by its lease after it has sent TimeoutNow',
    edits: [
      edit('read.ts', 'if (role.timeoutNowSent || role.leaseFrom === null)', 'if (role.leaseFrom === null)'),
    ],
  },
  {
    id: 'N04',
    name: 'accepts the completed write of an entry that has been replaced since (ABA)',
    edits: [
      edit('log.ts', 'Math.min(writtenIndex, log.stagedIndex)', 'Math.min(writtenIndex, lastIndex(log))'),
    ],
  },
  {
    id: 'N05',
    name: 'acknowledges entries before they are durable',
    edits: [
      edit(
        'follower.ts',
        'matchIndex: Math.min(receivedIndex, raft.log.durableIndex,',
        'matchIndex: Math.min(receivedIndex,',
      ),
    ],
  },
  {
    id: 'N06',
    name: 'counts its own entries before they are durable',
    edits: [
      edit(
        'replication.ts',
        'id === config.id ? log.durableIndex :',
        'id === config.id ? lastId(log).index :',
      ),
    ],
  },
  {
    id: 'N07',
    name: 'lets all reads of a leader share the index of the first',
    edits: [
      edit('read.ts', '{ id, index: index!, clusterTime }', '{ id, index: done[0]!.index!, clusterTime }'),
    ],
  },
  {
    id: 'N08',
    name: 'needs only the new majority of a joint membership',
    edits: [
      edit(
        'quorum.ts',
        'Math.min(majorityValue(electorate.voters, valueOf), majorityValue(electorate.outgoing, valueOf))',
        'majorityValue(electorate.voters, valueOf)',
      ),
    ],
  },
  {
    id: 'N09',
    name: 'votes at once after a restart, although it may have promised a lease',
    directed: 'forgetful-voter',
    edits: [
      edit(
        'raft.ts',
        'hasNoHistory ? now : now + Math.max(config.leaseMs, config.promisedMs ?? 0) + config.driftMs',
        'now',
      ),
    ],
  },
  {
    id: 'N10',
    name: 'trusts its lease through a suspend',
    edits: [edit('read.ts', ' || Math.abs(wallClockJumpMs(role.leaseFrom, time)) > config.driftMs)', ')')],
  },
  {
    id: 'N11',
    name: 'votes after a lost connection before the lease has ended',
    directed: 'false-alarm',
    edits: [
      edit(
        'election.ts',
        "reason === 'leaderLost' ? lostLeaderSilenceMs(raft) :",
        "reason === 'leaderLost' ? 0 :",
      ),
    ],
  },
  {
    id: 'N12',
    name: 'advances cluster time by the wall clocks of its voters',
    edits: [
      edit(
        'clock.ts',
        'offset === null ? last.clusterTime : offset + monotonicMs',
        'last.clusterTime + Math.max(0, raft.time.wallMs - last.wallTime)',
      ),
    ],
  },
  {
    id: 'N19',
    name: 'uses the highest wall clock of its voters',
    edits: [
      edit(
        'clock.ts',
        'Math.min(candidate.lowestOffsetMs ?? offset, offset)',
        'Math.max(candidate.lowestOffsetMs ?? offset, offset)',
      ),
    ],
  },
  {
    id: 'N13',
    name: 'changes the membership in one step',
    edits: [
      edit(
        'membership-change.ts',
        'membership: enterJoint(membership, change)',
        'membership: leaveJoint(enterJoint(membership, change))',
      ),
    ],
  },
  {
    id: 'N14',
    name: 'continues a snapshot with the bytes of another leader',
    edits: [
      edit(
        'snapshot.ts',
        'raft.install?.from === from && isSame(raft.install.meta, meta)',
        'raft.install !== null && isSame(raft.install.meta, meta)',
      ),
    ],
  },
  {
    id: 'N15',
    name: 'promotes a learner that has not caught up',
    edits: [
      edit(
        'promotion.ts',
        '  return peer !== undefined && isCaughtUp(raft, peer)\n}\n\n/** Learners',
        '  return peer !== undefined\n}\n\n/** Learners',
      ),
    ],
  },
  {
    id: 'N16',
    name: 'leaves because of an uncommitted membership',
    edits: [
      edit(
        'log.ts',
        '  while (log.memberships[at]!.index > commitIndex) at--\n',
        '  if (commitIndex < 0) at--\n',
      ),
    ],
  },
  {
    id: 'N17',
    name: 'considers itself removed whenever it is not a member',
    edits: [
      edit(
        'removal.ts',
        'const isRemoved = !Object.hasOwn(membership.members, id) && membership.removed.includes(id)',
        'const isRemoved = !Object.hasOwn(membership.members, id)',
      ),
    ],
  },
  {
    id: 'N18',
    name: 'forgets the length of a promised lease in a restart',
    directed: 'forgetful-voter',
    edits: [edit('raft.ts', 'config.promisedMs ?? 0', '0')],
  },
  {
    id: 'N20',
    name: 'considers entries written that the disk had no space for',
    edits: [edit('step.ts', 'onPersistRefused(raft, input.sequence)', 'onPersisted(raft, input.sequence)')],
  },
  {
    id: 'N21',
    name: 'forgets after a refused write from where the log on disk must be truncated',
    edits: [
      edit(
        'persist.ts',
        'unstage(log, before.stagedIndex, before.truncateFrom)',
        'unstage(log, before.stagedIndex, null)',
      ),
    ],
  },
  {
    id: 'N22',
    name: 'drops entries that the disk has no space for even while it is leader',
    edits: [
      edit(
        'follower.ts',
        "room.entryBytes === Infinity || role.kind !== 'follower' || persisting !== null",
        'room.entryBytes === Infinity || persisting !== null',
      ),
      edit(
        'follower.ts',
        '  role.receivedIndex = Math.min(role.receivedIndex, lastKeptIndex)\n',
        "  if (role.kind === 'follower') role.receivedIndex = Math.min(role.receivedIndex, lastKeptIndex)\n",
      ),
    ],
  },
  {
    id: 'N23',
    name: 'drops committed entries that the disk has no space for',
    edits: [
      edit(
        'follower.ts',
        '    lastWithin(log, room.entryBytes),\n    raft.commitIndex,\n',
        '    lastWithin(log, room.entryBytes),\n',
      ),
    ],
  },
  {
    id: 'Q01',
    name: 'forgets a request id when the store has changed since its first attempt',
    needs: 'node',
    edits: [
      {
        file: 'core/machine/requests.ts',
        find: '  return unpackRequest(valueAt(requests, slot))',
        put: "  const known = unpackRequest(valueAt(requests, slot))\n  return 'revision' in known.result && known.result.revision < machine.revision ? undefined : known",
      },
    ],
  },
  {
    id: 'N24',
    name: 'counts the rest of a quiet leader as silence of its followers',
    edits: [edit('timer.ts', 'Math.max(heardAtMs, restedUntilMs)', 'heardAtMs')],
  },
  {
    id: 'N25',
    name: 'keeps its lease for as long as it is quiet',
    edits: [
      edit('read.ts', 'passedMs >= role.leaseMs ||', '(passedMs >= role.leaseMs && !role.quiet.isQuiet) ||'),
    ],
  },
  {
    id: 'F01',
    name: 'elects itself at once when an uncommitted membership makes it the only voter',
    edits: [
      edit(
        'election.ts',
        "if (mayCampaign(raft) && !protectsLeader(raft, 'timeout')) campaign",
        'if (mayCampaign(raft)) campaign',
      ),
    ],
  },
  {
    id: 'F02',
    name: 'truncates its log above the applied entries when a received snapshot is already committed',
    edits: [
      edit(
        'snapshot.ts',
        'if (index > raft.appliedIndex) installSnapshot',
        'if (index > raft.commitIndex) installSnapshot',
      ),
    ],
  },
  {
    id: 'F03',
    name: 'does not start when a snapshot became durable before its term',
    edits: [
      edit(
        'raft.ts',
        'const lastTerm = recovered.entries.at(-1)?.term ?? 0',
        'const lastTerm = Math.max(snapshot.term, recovered.entries.at(-1)?.term ?? 0)',
      ),
    ],
  },
  {
    id: 'F04',
    name: 'does not campaign while its removal is uncommitted',
    edits: [
      edit(
        'election.ts',
        'return before !== undefined && latest.index > raft.commitIndex && isVoter(before.membership, config.id)',
        'return before === null',
      ),
    ],
  },
  {
    id: 'F05',
    name: 'ends its doubt about lost entries because of a leader without a commit in its own term',
    directed: 'blind-leader',
    edits: [
      edit(
        'follower.ts',
        '!raft.tailInDoubt || termAt(log, leaderCommit) !== term',
        '!raft.tailInDoubt || term < 0',
      ),
    ],
  },
  {
    id: 'R01',
    name: 'sends the last released entry without its data',
    edits: [edit('replication.ts', 'from <= log.releasedIndex', 'from < log.releasedIndex')],
  },
  {
    id: 'R02',
    name: 'releases entries that are committed, but not applied',
    edits: [edit('read-back.ts', 'Math.min(appliedIndex, writtenIndex)', 'raft.commitIndex')],
  },
  {
    id: 'R03',
    name: 'waits for ever for a read that has ended after its leadership',
    edits: [
      edit(
        'read-back.ts',
        'raft.readingFor.delete(to)',
        "if (role.kind === 'leader') raft.readingFor.delete(to)",
      ),
    ],
  },
  {
    id: 'R04',
    name: 'reuses the slab of an applied entry that Raft may still send',
    needs: 'node',
    edits: [
      {
        file: 'engine/raft-driver/loop.ts',
        find: 'Math.min(releasedIndex(raft), node.machine.appliedIndex)',
        put: 'node.machine.appliedIndex',
      },
    ],
  },
  {
    id: 'R05',
    name: 'drops the entries with which a follower would continue after its snapshot',
    test: { file: 'test/core/raft/scripts.test.ts', pattern: /log.stays.while.a.follower.catches.up/ },
    edits: [edit('snapshot.ts', 'oldestCatchUp(raft, room))', 'Infinity)')],
  },
  {
    id: 'R06',
    name: 'keeps any amount of log for a follower that catches up',
    test: {
      file: 'test/core/raft/scripts.test.ts',
      pattern: /log.for.a.follower.that.catches.up.is.bounded/,
    },
    edits: [edit('snapshot.ts', 'Math.min(usefulBytes, room.logBytes)', 'Infinity')],
  },
]
