/** Tells which nodes of a store are still in memory. */
import { definePlugin, type Store } from '../../engine/plugin.ts'

/** A plugin that notes each node on which it is set up, by a weak reference to its store. */
export function notedNodes() {
  const nodes: { readonly name: string; readonly node: WeakRef<object> }[] = []
  const plugin = definePlugin({
    name: 'noting',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void nodes.push({ name: ctx.node.id.split('/')[0]!, node: new WeakRef(ctx.store) }),
  })
  return { plugin, nodes }
}

/** Starts all that an application keeps across the nodes behind its `db`. Needs `event-stream` and `coordination`. */
export async function longLived(db: Store, signal: AbortSignal): Promise<readonly unknown[]> {
  const view = db.with({ signal })
  await view.get('a')
  const watch = view.watch({ prefix: 'other/' })
  await watch.next()
  watch.next().catch(() => undefined)
  return [
    view,
    await db.mirror({ prefix: 'flags/', signal }),
    await db.elect('leader', { signal }),
    await db.observeLeader('leader', { signal }),
    await db.schedule('report', '0 0 1 1 *', () => undefined, { signal }),
    await db.register('api', { address: 'api:80', signal }),
  ]
}
