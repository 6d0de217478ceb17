/**
 * A watching application in the process of a node. It records everything that it receives, synchronously, and
 * continues from that record when the process starts again.
 */
import { appendFileSync, existsSync, readFileSync, truncateSync } from 'node:fs'
import { ConcordError } from '../../../../core/errors.ts'
import type { Concord } from '../../../../runtime/index.ts'
import { Application } from '../../../support/watches/application.ts'
import { seenOf } from '../../../support/watches/change-history.ts'
import type { WatchPlan } from '../../../support/watches/watch-plan.ts'
import { heldOf } from '../history.ts'
import type { WatchEvent } from './watch-record.ts'

export interface InProcessWatch {
  readonly plan: WatchPlan
  readonly file: string
}

/** Runs until the node has stopped. */
export async function watchInside(db: Concord, { plan, file }: InProcessWatch): Promise<void> {
  const application = new Application(plan)
  const record = (events: WatchEvent): void => appendFileSync(file, `${JSON.stringify(events)}\n`)
  cutTail(file)
  for (const events of readWatchEvents(file)) {
    if (events.kind === 'begins') application.begin()
    else if (events.kind === 'batch') application.receive(events.batch)
    else application.followAdvice(events.text)
  }
  let isOver = false
  void db.closed.then(() => (isOver = true))
  while (!isOver) {
    record({ kind: 'begins' })
    try {
      for await (const received of db.watch(application.begin())) {
        const batch = seenOf(received, (value) => String(heldOf(value)))
        record({ kind: 'batch', batch })
        application.receive(batch)
      }
    } catch (error) {
      if (!ConcordError.is(error)) throw error
      const { code, message: text } = error
      if (code === 'COMPACTED' || code === 'REVISION_UNKNOWN') record({ kind: 'refused', code, text })
      application.followAdvice(text)
    }
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
}

/** A line that was cut by a kill does not count as received. */
export function readWatchEvents(file: string): WatchEvent[] {
  if (!existsSync(file)) return []
  const lines = readFileSync(file, 'utf8').split('\n').slice(0, -1)
  return lines.map((line) => JSON.parse(line) as WatchEvent)
}

function cutTail(file: string): void {
  if (!existsSync(file)) return
  const bytes = readFileSync(file)
  truncateSync(file, bytes.lastIndexOf(10) + 1)
}
