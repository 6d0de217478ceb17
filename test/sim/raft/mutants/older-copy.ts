/** Bugs in the detection of a member with another history. */
import { type Edit, edit, type Mutant } from './mutant.ts'

const mutant = (id: string, name: string, change: Edit): Mutant => ({
  id,
  name,
  needs: 'node',
  directed: 'older-copy',
  edits: [change],
})

export const olderCopyMutants: readonly Mutant[] = [
  mutant(
    'V01',
    'takes two elections in one term for the same',
    edit('term-starts.ts', ' && a.clusterTime === b.clusterTime && a.wallTime === b.wallTime', ''),
  ),
  mutant(
    'V02',
    'forgets at a restart what was committed',
    edit('raft.ts', 'hasRecorded ? committed.entry.index : 0', '0'),
  ),
  mutant(
    'V03',
    'forgets at a restart the terms behind its snapshot',
    edit('raft.ts', 'adoptTermStarts(log, committed?.termStarts ?? [])', ''),
  ),
  mutant(
    'V04',
    'deposes a leader of an earlier term that has another history',
    edit('committed-conflict.ts', 'conflictWithStale(raft, message, leaderStarts) :', 'undefined :'),
  ),
]
