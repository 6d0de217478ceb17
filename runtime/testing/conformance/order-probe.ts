/**
 * The plugin that `checkOrder` (call-promises.ts) needs beside the plugins under test. Only calls that overlap are
 * ordered, and no call of the store itself overlaps a plugin's own state. So this plugin adds one that overlaps all.
 */
import { MESSAGE_PREFIX } from '../../../engine/helpers/message-keys.ts'
import { definePlugin } from '../../../engine/plugin.ts'

export const MARK_KEY = 'conformance-order'

export const orderProbe = definePlugin({
  name: 'conformance-order',
  version: '1.0.0',
  apiVersion: 1,
  setup(ctx) {
    /** The revision of the last change of each key. A message passes through a key, which no other call uses. */
    const revisions = new Map<string, number>()
    ctx.hooks.applied.tap(({ changes }) => {
      for (const { key, revision } of changes)
        if (!key.startsWith(MARK_KEY) && !key.startsWith(MESSAGE_PREFIX)) revisions.set(key, revision)
    })
    return revisions
  },
  operations: (operation) => ({
    'conformanceOrder.mark': operation({
      summary: 'Write a key, and return the revision',
      access: 'store',
      effect: 'write',
      touches: 'all',
      // By default it would wait for the end of an earlier call, and so hide a write that this call has begun too late.
      order: 'pipelined',
      run: async ({ store }) => (await store.put(MARK_KEY, 0)).revision,
    }),
    'conformanceOrder.changes': operation({
      summary: 'List the keys that have changed after a revision, with the revisions of their last changes',
      input: { after: { type: 'integer' } },
      access: 'store',
      effect: 'read',
      run: ({ service }, { after }) => [...service].filter(([, revision]) => revision > after),
    }),
  }),
})
