/** State that all watches of a node share. */
import type { Clock, Context } from '../../core/plugin.ts'
import type { LeaderContact } from './leader-contact.ts'
import type { OpenWatches } from './open-watches.ts'
import type { SnapshotTurns } from './snapshot-limiter.ts'

export interface Watching {
  readonly changes: Context['changes']
  readonly clock: Clock
  readonly contact: LeaderContact
  readonly turns: SnapshotTurns
  readonly open: OpenWatches
}
