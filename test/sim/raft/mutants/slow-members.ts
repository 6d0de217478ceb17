/** Bugs that let one slow member or link harm the others, or that hide its slowness, `D`. */
import { edit, type Edit, type Mutant } from './mutant.ts'

const SCRIPTS = 'test/core/raft/scripts.test.ts'
const TESTS = 'test/engine/raft-driver/slow-members.test.ts'

const inCore = (id: string, name: string, pattern: RegExp, change: Edit): Mutant => ({
  id,
  name,
  test: { file: SCRIPTS, pattern },
  edits: [change],
})

const inDriver = (id: string, name: string, pattern: RegExp, { file, find, put }: Edit): Mutant => ({
  id,
  name,
  test: { file: TESTS, pattern },
  edits: [{ file: `engine/raft-driver/${file}`, find, put }],
})

export const slowMemberMutants: readonly Mutant[] = [
  inCore(
    'D01',
    'takes entries for lost that are still in transit',
    /entries in transit/,
    edit('read.ts', ' && !peer.hasEntriesInTransit', ''),
  ),
  inCore(
    'D02',
    'repeats a probe that is still in transit',
    /entries in transit/,
    edit('progress.ts', ' || peer.hasEntriesInTransit', ''),
  ),
  inCore(
    'D03',
    'keeps leading although its entries never arrive',
    /whose entries are lost/,
    edit('tick.ts', 'if (cannotDeliver(raft, leader))', 'if (false)'),
  ),
  inCore(
    'D04',
    'steps down for losses that have ended long ago',
    /whose entries are lost/,
    edit('replication.ts', '  noteReceived(peer, receivedIndex)\n', ''),
  ),
  inCore(
    'D05',
    'campaigns again at once when its entries were lost',
    /whose entries are lost/,
    edit('delivery.ts', 'HEAD_START_TIMEOUTS = 3', 'HEAD_START_TIMEOUTS = 0'),
  ),
  inCore(
    'D06',
    'acknowledges entries faster than it applies them',
    /behind in applying/,
    edit('follower.ts', ', raft.acknowledgeThrough', ''),
  ),
  inCore(
    'D07',
    'forgets how far it is behind when an older message arrives',
    /behind in applying/,
    edit('contact.ts', 'Math.max(raft.heardCommitIndex, index)', 'index'),
  ),
  inDriver(
    'D08',
    'applies no more after a long pass of the event loop than after a short one',
    /busy application/,
    { file: 'loop.ts', find: 'catchUpMs(waitedMs)', put: '0' },
  ),
  inDriver(
    'D09',
    'takes entries from its leader however many wait to be applied',
    /follower that cannot keep up/,
    {
      file: 'loop.ts',
      find: 'hasTooMuchToApply(node) ? node.machine.appliedIndex : Infinity',
      put: 'Infinity',
    },
  ),
  inDriver(
    'D10',
    'takes forwarded writes however many entries wait to be applied',
    /leader that cannot keep up/,
    { file: 'loop.ts', find: '  if (hasTooMuchToApply(node)) throw overloadedError()\n', put: '' },
  ),
  inDriver('D11', 'gives up a request for a read point before its reads do', /until its own deadline/, {
    file: 'point-requests.ts',
    find: 'this.#waiters.latestDeadlineMs(readIds)',
    put: '0',
  }),
  inDriver('D12', 'withdraws a forwarded write that is still crossing the link', /needs 25 s/, {
    file: 'forward.ts',
    find: 'call.mayBeInTransit && ',
    put: 'false && ',
  }),
  inCore(
    'D13',
    'sends a slow follower another window of entries after each compaction',
    /does not open the window/,
    edit('replication.ts', 'peer.matchIndex >= log.base.index', 'true'),
  ),
  inCore(
    'D14',
    'counts as up to date when it has applied the old commit index of a delayed message',
    /delayed message does not make a follower up to date/,
    edit('contact.ts', 'index: raft.heardCommitIndex', 'index'),
  ),
]
