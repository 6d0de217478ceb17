/** A plugin that gives a test the change log of its node, and functions that read it. */
import type { Context } from '../../../engine/plugin.ts'
import {
  type ChangeBatch,
  type ChangeLog,
  type ChangeRetention,
  definePlugin,
} from '../../../engine/plugin.ts'

const MiB = 1024 * 1024

export interface Kept {
  readonly plugin: ReturnType<typeof definePlugin<'keeper'>>
  /** The log of the node that was opened last with the plugin. */
  readonly log: ChangeLog
}

export function keeper(retention: ChangeRetention = { retainBytes: 64 * MiB }): Kept {
  let context: Context | undefined
  const plugin = definePlugin({
    name: 'keeper',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.keepChanges(retention)
      context = ctx
    },
  })
  return {
    plugin,
    get log() {
      return context!.changes
    },
  }
}

/** The batches after a revision, up to another one. */
export async function readTo(log: ChangeLog, after: number, revision: number): Promise<ChangeBatch[]> {
  const batches: ChangeBatch[] = []
  if (after >= revision) return batches
  for await (const batch of log.read({ after })) {
    batches.push(batch)
    if (batch.revision >= revision) break
  }
  return batches
}

/** A batch as plain data. */
export const plainOf = ({ revision, clusterTime, wallTime, changes }: ChangeBatch): unknown => ({
  revision,
  clusterTime,
  wallTime,
  changes: changes.map((change) => ({ ...change, value: change.value, previous: change.previous })),
})
