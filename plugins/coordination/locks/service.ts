/** What the operations of locks share on a node. */
import type { Clock, Context, Counter } from '../../../engine/plugin.ts'
import type { CoordinationConfig } from '../options.ts'
import { RUN_TICKETS } from '../schedules/record.ts'
import type { Queue } from './queue.ts'
import { lockRoutes } from './routes.ts'
import { LockTable } from './table.ts'
import { Tries } from './tries.ts'

export interface LockService {
  readonly table: LockTable
  /** The keys of the runs of schedules, whose processes hear of a removal as holders do. */
  readonly runs: LockTable
  readonly tries: Tries
  readonly clock: Clock
  readonly waitersPerLock: number
  readonly requests: Counter<'result'>
  readonly wakeups: Counter
  readonly losses: Counter
}

export function setUpLocks(ctx: Omit<Context, 'slice'>, { waitersPerLock }: CoordinationConfig): LockService {
  const { metrics, clock } = ctx
  ctx.keepChanges({ retainBytes: 1024 * 1024 })
  const table = new LockTable(ctx)
  for (const route of lockRoutes(ctx)) ctx.routes.add(route)
  const gauge = (name: string, help: string, count: (queue: Queue) => number): void => {
    metrics.gauge({
      name,
      help,
      collect(set) {
        const { queues } = table
        if (queues !== undefined) set([...queues.values()].reduce((sum, queue) => sum + count(queue), 0))
      },
    })
  }
  gauge(
    'lock_holders',
    'Holders of locks in the cluster, elected leaders included.',
    (queue) => queue.holding,
  )
  gauge(
    'lock_waiters',
    'Callers that wait for a lock in the cluster, candidates included.',
    (queue) => queue.tickets.length - queue.holding,
  )
  return {
    table,
    runs: new LockTable(ctx, RUN_TICKETS),
    tries: new Tries(table),
    clock,
    waitersPerLock,
    requests: metrics.counter({
      name: 'lock_requests',
      help: 'Callers that have asked this node for a lock, by their first state.',
      labels: ['result'],
    }),
    wakeups: metrics.counter({ name: 'lock_wakeups', help: 'Waiters that this node has woken.' }),
    losses: metrics.counter({
      name: 'lock_losses',
      help: 'Renewals at this node that found their lock, or their place in its queue, lost.',
    }),
  }
}
