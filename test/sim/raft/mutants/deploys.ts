/** Bugs in the policy of the plugin `autopilot`, and in the mechanisms that it relies on: presence, leaving, rejoining and founding. */
import type { Mutant } from './mutant.ts'

const POLICY = 'plugins/autopilot/policy.ts'
const MANAGED = 'engine/raft-driver/managed'
const DISK_RULES = 'plugins/backup/history/disk-rules.ts'
const FOUNDER_RULES = 'plugins/backup/history/founder-rules.ts'
const HISTORY = 'plugins/backup/history/history.ts'
const DELETABLE = 'plugins/backup/history/deletable.ts'
const LINEAGE = 'plugins/backup/history/lineage.ts'
const OPEN = 'runtime/lifecycle/managed'
const CLUSTER = 'engine/raft-driver/cluster'
const TOTAL_STOP = 'test/plugins/backup/total-stop.slow.test.ts'
const FORKS = 'test/plugins/backup/forks.slow.test.ts'
const INTENT = 'test/plugins/backup/intent.slow.test.ts'
const ENUMERATION = ['test/plugins/backup/histories.slow.test.ts', /no sequence of events/] as const
const LAST_SAVE = 'test/plugins/backup/last-save.slow.test.ts'
const BY_LIST = 'test/runtime/discovery/founding-by-list.slow.test.ts'
const DNS = 'test/runtime/discovery/dns.test.ts'

const mutant = (
  id: string,
  name: string,
  [file, find, put]: readonly [string, string, string],
  directed: Mutant['directed'] = 'deploys',
): Mutant => ({ id, name, needs: 'node', directed, edits: [{ file, find, put }] })

const tested = (
  id: string,
  name: string,
  [file, find, put]: readonly [string, string, string],
  [testFile, pattern]: readonly [string, RegExp],
): Mutant => ({ id, name, test: { file: testFile, pattern }, edits: [{ file, find, put }] })

export const deployMutants: readonly Mutant[] = [
  mutant('A01', 'lets a lost voter keep its vote', [POLICY, '!isLost(member, timing) &&', '']),
  mutant('A02', 'lets a leaving voter keep its vote', [POLICY, '      !member.isLeaving &&\n', '']),
  mutant('A03', 'never has five voters', [POLICY, 'const MOST_VOTERS = 5', 'const MOST_VOTERS = 3']),
  mutant('A04', 'gives four instances four votes', [
    POLICY,
    '? instances - 1 : instances',
    '? instances : instances',
  ]),
  mutant('A05', 'moves no vote to another zone', [
    POLICY,
    '? spread : fewestMoves',
    '? fewestMoves : fewestMoves',
  ]),
  mutant('A06', 'takes the vote that an operator has given', [
    POLICY,
    '!isLost(member, timing) &&',
    '!isLost(member, timing) && !isPinned(member) &&',
  ]),
  mutant('A07', 'counts on a learner that an operator has demoted', [
    POLICY,
    "member.operatorChoice !== 'learner'",
    'true',
  ]),
  mutant('A08', 'removes only members that have announced it', [
    POLICY,
    'member.missedMs >= removeAfterMs',
    'false',
  ]),
  mutant('A09', 'lets a leaving leader go on leading', [POLICY, 'leavingLeader.length > 0 ?', 'false ?']),
  mutant('A10', 'lets a voter go with its vote', [
    'engine/raft-driver/managed/presence-table.ts',
    ' && !isVoter && isMembershipSettled(this.#node.raft)',
    '',
  ]),
  mutant('A11', 'does not tell its leader its zone', [
    'engine/raft-driver/managed/own-presence.ts',
    'this.#zone = zone ?? null',
    'this.#zone = null',
  ]),
  mutant('A12', 'closes without waiting for the handover', [
    'runtime/lifecycle/managed/departure.ts',
    'startedMs + leaveMsOf(config)',
    'startedMs',
  ]),
  mutant('A13', 'stops for good when it was removed while it was away', [
    'runtime/lifecycle/managed/removal-watch.ts',
    '!this.#wasDismissed && !this.#isConfirmed',
    'false',
  ]),
  mutant(
    'A14',
    'founds a cluster although a listed address is silent',
    [`${CLUSTER}/node-search.ts`, 'missing.length > 0', 'false'],
    'founding',
  ),
  mutant(
    'A15',
    'waits for ever for a coordinator that has died',
    [`${CLUSTER}/founding-protocol.ts`, 'startedMs - acceptance.sinceMs >= LIST_LAG_MS', 'false'],
    'founding',
  ),
  mutant('A16', 'adds votes for new learners', [POLICY, '!isNewLearner(member, timing)', 'true'], 'releases'),
  mutant(
    'A17',
    'moves a vote to a new learner for its zone',
    [POLICY, 'fewestMoves.includes(member) || !isNew(member, timing)', 'true'],
    'releases',
  ),
  mutant('A18', 'lets the successor of a voter wait', [POLICY, '? 3 : existing', '? 3 : 1'], 'releases'),
  mutant('A19', 'lets the third voter wait', [POLICY, 'existing === 2 ?', 'false ?'], 'releases'),
  mutant(
    'A20',
    'counts the earlier runs of a learner that has crashed',
    [
      `${MANAGED}/presence-table.ts`,
      'row.readyAtMs = this.#node.nowMs() - readyMs',
      'if (lastPresence === undefined) row.readyAtMs = this.#node.nowMs() - readyMs',
    ],
    'releases',
  ),
  mutant(
    'A21',
    'counts the time in which a learner has hung',
    ['plugins/autopilot/observer.ts', 'Math.min(member.readyMs, answeringMs)', 'member.readyMs'],
    'releases',
  ),
  mutant(
    'A22',
    'is ready under a leader that lacks the plugin',
    [`${MANAGED}/own-presence.ts`, '!isSpare || this.#hasFixedMembers', 'true'],
    'releases',
  ),
  mutant(
    'A23',
    'counts the silence of a learner as time that it has run',
    ['plugins/autopilot/observer.ts', ' - member.silentMs', ''],
    'releases',
  ),
  mutant(
    'A24',
    'chooses a successor that has just crashed',
    [`${MANAGED}/autopilot-members.ts`, ' && !gone.includes(id)', ''],
    'releases',
  ),
  mutant(
    'A25',
    'founds on a cut list',
    [`${CLUSTER}/node-search.ts`, 'lookUp({ whole: true })', 'lookUp({ whole: false })'],
    'releases',
  ),
  mutant(
    'A26',
    'founds on a cached list',
    [`${CLUSTER}/node-search.ts`, 'youngestMs >= maxAgeMs', 'true'],
    'releases',
  ),
  mutant(
    'A27',
    'gives the last backup only pluginTimeoutMs',
    [`${OPEN}/autopilot-parts.ts`, 'closeMs - spentMs', '0'],
    'stops',
  ),
  mutant(
    'A28',
    'marks no end',
    [`${OPEN}/last-save.ts`, 'end.mark({ clusterId, term, signal: attemptSignal })', 'Promise.resolve()'],
    'stops',
  ),
  mutant(
    'A29',
    'lets the last voter serve without taking the end back',
    [`${OPEN}/end-watch.ts`, 'isLastVoter && keeper !== undefined', 'false'],
    'stops',
  ),
  tested(
    'A30',
    'lets the last voter ignore a claim',
    [DISK_RULES, "? end : find(marks, 'claimed')", '? end : undefined'],
    [TOTAL_STOP, /returns unseen after a claim/],
  ),
  mutant(
    'A31',
    'claims an end that the last voter has taken back',
    ['plugins/backup/history/marks.ts', "find(marks, 'resumed') === undefined ?", 'true ?'],
    'stops',
  ),
  mutant(
    'A32',
    'founds before DNS can list a last voter that has returned',
    [`${OPEN}/founding-claim.ts`, '>= LISTED_AFTER_MS', '>= 0'],
    'stops',
  ),
  tested(
    'A33',
    'does not look for the last voter again after its claim',
    [DISK_RULES, 'const end = openEnd(stopMarks)', 'const end = question.written[0] ?? openEnd(stopMarks)'],
    [TOTAL_STOP, /a claim that arrives after/],
  ),
  tested(
    'A34',
    'trusts a mark despite a later log',
    [DISK_RULES, 'pastMark !== undefined', 'false'],
    [TOTAL_STOP, /a mark is void/],
  ),
  tested(
    'A35',
    'trusts a mark despite a later backup',
    [DISK_RULES, 'if (later !== undefined) return', 'if (false) return'],
    [TOTAL_STOP, /a mark is void/],
  ),
  tested(
    'A36',
    'claims an end without verifying the last backup',
    [DISK_RULES, "return requireIntact(head, 'its last backup', question)", 'return undefined'],
    [TOTAL_STOP, /gives up its data for a damaged last backup/],
  ),
  tested(
    'A37',
    'restores an older backup than the claimed one',
    [FOUNDER_RULES, 'fileNames.length === 0', 'true'],
    [TOTAL_STOP, /damaged after the claim/],
  ),
  tested(
    'A38',
    'replaces the former data with that of a cluster that was never restored',
    [
      'runtime/storage/file/former-data.ts',
      'hasEarlier && earlier.clusterId === old.identity.endedClusterId',
      'false',
    ],
    ['test/plugins/backup/last-backup.slow.test.ts', /keeps the data of an ended cluster/],
  ),
  tested(
    'A39',
    'passes over a newer backup that is archived',
    [FOUNDER_RULES, 'unreadable !== undefined', 'false'],
    [LAST_SAVE, /that is archived/],
  ),
  tested(
    'A40',
    'marks an end beside other voters',
    [`${OPEN}/last-save.ts`, ' || !isEnd()', ''],
    [LAST_SAVE, /beside other voters/],
  ),
  tested(
    'A41',
    'saves before the forwarded writes are applied',
    [`${OPEN}/last-save.ts`, 'log.machine.appliedIndex < lastIndex', 'false'],
    [LAST_SAVE, /has forwarded/],
  ),
  tested(
    'A42',
    'counts the age of a list only from the start of the coordinator',
    [`${CLUSTER}/node-search.ts`, 'this.#sinceMs ?? atMs, ...starts', 'this.#sinceMs ?? atMs'],
    [BY_LIST, /after the start of the newest instance/],
  ),
  tested(
    'A43',
    'looks for another cluster only in a cut list',
    [`${OPEN}/other-cluster-watch.ts`, '[false, true]', '[false]'],
    [BY_LIST, /finds the cluster that has replaced its own/],
  ),
  tested(
    'A44',
    'lets a learner become ready under a leader that closes with its vote',
    [
      `${MANAGED}/autopilot-members.ts`,
      'this.#admitsMembers && !this.#perhapsCrashed()',
      '!this.#perhapsCrashed()',
    ],
    ['test/engine/raft-driver/presence.test.ts', /closes with its vote neither confirms/],
  ),
  tested(
    'A45',
    'does not prefer a successor that has run for promoteAfterMs',
    [POLICY, 'Number(isNew(member, timing)),', ''],
    ['test/plugins/autopilot/failed-release.slow.test.ts', /prefers a learner that has run/],
  ),
  tested(
    'A46',
    'queries DNS without EDNS',
    [
      'runtime/discovery/dns-resolver.ts',
      '(await this.#askWithEdns(resolver.getServers(), name, type)) ??',
      '',
    ],
    [DNS, /gives only three without EDNS/],
  ),
  tested(
    'A47',
    'fails a lookup when one IP version fails',
    ['runtime/discovery/dns.ts', 'withAddresses.length > 0 ? withAddresses : [...answers]', '[...answers]'],
    [DNS, /hides no address of the other/],
  ),
  tested(
    'A48',
    'continues a cluster that stopped before its restore',
    [DISK_RULES, 'end !== undefined && !hasLastBackup(end)', 'false'],
    [TOTAL_STOP, /stopped before its restore/],
  ),
  mutant(
    'A49',
    'does not judge a disk that returns',
    [`${OPEN}/election-hold.ts`, 'needsVerdict && this.#verdict === undefined', 'false'],
    'forks',
  ),
  mutant(
    'A50',
    'continues a disk beside the writes of another cluster',
    [DISK_RULES, 'rival !== undefined', 'false'],
    'forks',
  ),
  mutant(
    'A51',
    'takes a cluster that has written nothing for a fork',
    [LINEAGE, 'same.isUnchanged !== true', 'true'],
    'forks',
  ),
  mutant('A52', 'ignores the choice of an operator', [HISTORY, '!isGivenUp(backup)', 'true'], 'forks'),
  mutant(
    'A53',
    'tries the last backup only once',
    [`${OPEN}/last-save.ts`, 'isEnd() && !state.isAwaited', 'false'],
    'forks',
  ),
  mutant(
    'A54',
    'takes a cluster that has written for an unchanged one',
    [`${OPEN}/first-state.ts`, 'hashes[name] === restoredHashes[name]', 'true'],
    'forks',
  ),
  tested(
    'A55',
    'takes a side of a fork',
    [FOUNDER_RULES, 'wait(forkText(heads))', 'restoreOrWait(history, heads.head)'],
    ENUMERATION,
  ),
  tested(
    'A56',
    'counts all writes of a former cluster as restored',
    [LINEAGE, 'return isAtOrBefore(point, branch)', 'return true'],
    ENUMERATION,
  ),
  tested(
    'A57',
    'counts all writes of a cluster that an earlier build has continued as restored',
    [LINEAGE, 'point.createdMs <= (ancestry?.restoredMs ?? createdMs)', 'true'],
    ENUMERATION,
  ),
  tested(
    'A58',
    'lets a history supersede backups that were made after its beginning',
    [LINEAGE, 'backup.createdMs <= this.#beganMs(cluster)', 'true'],
    ENUMERATION,
  ),
  tested(
    'A59',
    'gives up a disk that has the only copy of a write',
    [DISK_RULES, 'hasDisk(point) && ', ''],
    ENUMERATION,
  ),
  tested(
    'A60',
    'lets retention delete across a fork',
    [
      DELETABLE,
      'const isPast = (backup: Backup): boolean => ',
      'const isPast = (backup: Backup): boolean => true || ',
    ],
    ENUMERATION,
  ),
  tested(
    'A61',
    'lets an older copy of a disk lead',
    ['core/raft/election.ts', ' && !raft.staysFollower', ''],
    [FORKS, /an older copy/],
  ),
  tested(
    'A62',
    'takes a damaged backup that it has passed over for a fork',
    [LINEAGE, ' || this.hasPassedOver(state.cluster, backup)', ''],
    [FORKS, /was passed over/],
  ),
  tested(
    'A63',
    'lets a history that began unasked supersede others',
    [LINEAGE, ' && !this.#isUnasked(state.cluster)', ''],
    [INTENT, /began at a wrong destination/],
  ),
  tested(
    'A64',
    'takes an upload for evidence',
    [HISTORY, 'file.isUploaded !== true ||', 'true ||'],
    [INTENT, /an upload holds up/],
  ),
  tested(
    'A65',
    'starts empty beside backups that were given up',
    [FOUNDER_RULES, 'choiceText !== undefined', 'false'],
    [INTENT, /chosen cluster has no backup/],
  ),
  tested(
    'A66',
    'ignores the revision of a cluster without backups',
    [HISTORY, '[...ownBackups, ...records].toSorted', 'ownBackups.toSorted'],
    ENUMERATION,
  ),
  tested(
    'A67',
    'ignores the marks of a cluster without backups',
    [FOUNDER_RULES, '[...ownBackups, ...records].flatMap', 'ownBackups.flatMap'],
    ENUMERATION,
  ),
  tested(
    'A68',
    'lets a cluster that was given up delete what a founder would restore',
    [DELETABLE, 'choice.chosen !== heir.cluster', 'false'],
    ENUMERATION,
  ),
]
