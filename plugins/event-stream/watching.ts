/** State that all watches and searches of a node share. */
import type { Clock, Context } from '../../engine/plugin.ts'
import type { EqualSelections } from './equal-selections.ts'
import type { KeyHistory } from './history/key-history.ts'
import type { LeaderContact } from './leader-contact.ts'
import type { OpenWatches } from './open-watches.ts'
import type { SnapshotLimiter } from './snapshot.ts'

export interface Watching {
  readonly changes: Context['changes']
  readonly clock: Clock
  readonly contact: LeaderContact
  readonly limiter: SnapshotLimiter
  readonly open: OpenWatches
  readonly equals: EqualSelections
  readonly keyHistory: KeyHistory
}
