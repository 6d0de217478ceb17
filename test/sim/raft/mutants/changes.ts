/**
 * Bugs in the change log and in watches, `W`, which watching applications must detect, and in indexes, `X`.
 */
import type { Edit, Mutant } from './mutant.ts'

const inLog = (find: string, put: string): Edit => ({ file: 'engine/change-log/change-log.ts', find, put })
const inSelection = (find: string, put: string): Edit => {
  return { file: 'plugins/event-stream/batch-selection.ts', find, put }
}

const needs = 'node'

export const changeMutants: readonly Mutant[] = [
  {
    id: 'W01',
    name: 'omits one change of the revision at which a watch continues',
    needs,
    edits: [
      {
        file: 'plugins/event-stream/watch-budget.ts',
        find: '  #changesUntilCheck: number\n',
        put: '  #changesUntilCheck: number\n  isNew = true\n',
      },
      inSelection(
        '      if (match === undefined) continue\n',
        '      const isOmitted = this.#budget.isNew && changes.length > 1\n      this.#budget.isNew = false\n      if (isOmitted || match === undefined) continue\n',
      ),
    ],
  },
  {
    id: 'W02',
    name: 'repeats the last revision when a watch continues',
    needs,
    edits: [
      {
        file: 'engine/change-log/block-cursor.ts',
        find: 'if (batch.revision > revision) {',
        put: 'if (batch.revision >= revision) {',
      },
      {
        file: 'engine/change-log/block-cursor.ts',
        find: 'if (batch.revision > revision) return batch',
        put: 'if (batch.revision >= revision) return batch',
      },
    ],
  },
  {
    id: 'W03',
    name: 'drops blocks without reporting that their changes are gone',
    needs,
    edits: [
      {
        file: 'engine/change-log/lookup.ts',
        find: 'throw compacted(after, location.keptAfter)',
        put: 'return this.requestBlock(location.keptAfter, 0)',
      },
    ],
  },
  {
    id: 'W04',
    name: 'does not record expiries',
    needs,
    edits: [
      {
        file: 'core/machine/recorder.ts',
        find: "    if (!this.#hasRoom()) return\n    const recordedCaller = type === 'expire'",
        put: "    if (type === 'expire' || !this.#hasRoom()) return\n    const recordedCaller = type === 'expire'",
      },
    ],
  },
  {
    id: 'W05',
    name: 'continues one revision too late after a snapshot',
    needs,
    edits: [
      {
        file: 'plugins/event-stream/snapshot.ts',
        find: "snapshot: 'end' }, lagMs)\n    return revision\n",
        put: "snapshot: 'end' }, lagMs)\n    return revision + 1\n",
      },
    ],
  },
  {
    id: 'W06',
    name: 'gives a snapshot the revision before its own',
    needs,
    edits: [
      {
        file: 'plugins/event-stream/snapshot.ts',
        find: 'const revision = keyScan.revision!',
        put: 'const revision = keyScan.revision! - 1',
      },
    ],
  },
  {
    id: 'W07',
    name: 'delivers changes before they are committed',
    needs,
    edits: [
      {
        file: 'core/raft/ready.ts',
        find: 'Math.min(raft.commitIndex, raft.log.durableIndex)',
        put: 'raft.log.durableIndex',
      },
    ],
  },
  {
    id: 'W08',
    name: 'does not restore after a restart the changes that a crash has lost',
    needs,
    edits: [
      inLog(
        'this.#recoveredIndex = last.index',
        'this.#recoveredIndex = recoveredState.entries.at(-1)?.index ?? snapshot.index',
      ),
    ],
  },
  {
    id: 'W09',
    name: 'takes a snapshot before the changes that led to it are on the disk',
    needs,
    edits: [
      {
        file: 'engine/node/snapshots.ts',
        find: 'await changeLog?.flush()',
        put: 'await undefined',
      },
    ],
  },
  {
    id: 'W10',
    name: 'continues after a leader’s snapshot as if it had the changes before it',
    needs,
    edits: [inLog('      this.#blocks.dropOpen()\n      this.#beginAfter(machine, snapshot)\n', '')],
  },
  {
    id: 'W11',
    name: 'notifies only one of the watches with the same prefix',
    needs,
    edits: [
      {
        file: 'engine/change-log/dispatcher.ts',
        find: 'for (const notices of wanted) if (!notices.add(batch)) this.leave(notices)',
        put: 'for (const notices of [...wanted].slice(0, 1)) if (!notices.add(batch)) this.leave(notices)',
      },
    ],
  },
  {
    id: 'W12',
    name: 'drops the changes of all keys when one prefix is restored',
    needs,
    directed: 'restore',
    edits: [inLog("if (prefix === '') return this.#startOver(", 'if (revision > 0) return this.#startOver(')],
  },
  {
    id: 'X01',
    name: 'finds a key by its previous value',
    needs,
    edits: [
      {
        file: 'core/machine/indexes/field-index.ts',
        find: 'if (!haveSameIndexKeys(value, next, this.definition))',
        put: 'if (next.bytes < 0)',
      },
    ],
  },
  {
    id: 'X02',
    name: 'allows a second key with the same value in a unique index',
    needs,
    edits: [
      {
        file: 'core/machine/indexes/unique-index.ts',
        find: 'if (indexKeys.some(this.#isShared(space, slot))) return false',
        put: '',
      },
    ],
  },
]
