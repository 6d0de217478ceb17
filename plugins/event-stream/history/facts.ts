/** What the history tells of a change, apart from its value. */
import type { ChangeBatch } from '../../../engine/plugin.ts'
import { ttlAt } from '../batch-selection.ts'
import type { HistoryChange } from './types.ts'

export type ChangeFacts = Omit<HistoryChange, 'value'>

/** @param batch the changes of one key. */
export function factsOf({ changes, revision, clusterTime, wallTime }: ChangeBatch): ChangeFacts {
  const { type, version, expiresAt, actor, requestId, trace } = changes.at(-1)!
  return {
    type,
    revision,
    time: wallTime,
    version,
    ...((type === 'put' || type === 'touch') && { ttl: ttlAt(clusterTime, expiresAt) }),
    ...(actor !== undefined && { actor }),
    ...(requestId !== undefined && { requestId }),
    ...(trace !== undefined && { trace }),
  }
}
