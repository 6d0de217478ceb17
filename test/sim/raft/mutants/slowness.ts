/** Bugs that break one of the four promises on slowness in the simulator of whole nodes, `S`. */
import { edit, type Edit, type Mutant } from './mutant.ts'

const mutant = (id: string, name: string, ...edits: Edit[]): Mutant => ({
  id,
  name,
  needs: 'node',
  directed: 'slow',
  edits,
})

const inDriver = (file: string, find: string, put: string): Edit => ({
  file: `engine/raft-driver/${file}`,
  find,
  put,
})

export const slownessMutants: readonly Mutant[] = [
  mutant(
    'S01',
    'applies only `maxReadyBytes` in each turn, however busy its event loop is',
    inDriver('loop.ts', 'catchUpMs(waitedMs)', '0'),
  ),
  mutant(
    'S02',
    'sends entries again that are still crossing a narrow link',
    inDriver('loop.ts', '    setInTransit(raft, node.ports.network)\n', ''),
    { file: 'runtime/transport/in-flight.ts', find: '!beginsInFlight || entries.length === 0', put: 'true' },
  ),
  mutant('S03', 'stays ready however far it is behind', inDriver('loop.ts', '    measureLag(node)\n', '')),
  mutant(
    'S04',
    'takes itself for up to date when a delayed message has an old commit index',
    edit('contact.ts', 'index: raft.heardCommitIndex', 'index'),
    // A mirror also learns of a follower's lag from its backlog, which would hide the bug. D14 has the bug alone.
    inDriver('node.ts', 'isAlone ? 0 :', "isAlone || this.raft.role.kind !== 'leader' ? 0 :"),
  ),
]
