/**
 * A plugin on every node that records the changes of its window hook: one line for each entry that changed
 * something, written synchronously, so that every change that a client knows is in the file when the process
 * is killed. An empty line begins each run of a node, because a process may start its node again.
 */
import { closeSync, openSync, writeSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { definePlugin, optionsSchema } from '../../../engine/plugin.ts'
import { type ObservedHistory, type ObservedChange, heldOf } from './history.ts'

const SCHEMA = {
  type: 'object',
  additionalProperties: false,
  required: ['file'],
  properties: { file: { type: 'string' }, sinceMs: { type: 'number' } },
} as const

/** A change as a row, because a long run has millions of them. */
type Row = readonly [
  revision: number,
  type: string,
  key: string,
  value: ObservedChange['value'],
  createRevision: number,
  version: number,
  previousRevision: number,
  requestId: string | null,
]

type Line = readonly [index: number, term: number, rows: readonly Row[]]

export const reporter = definePlugin({
  name: 'reporter',
  version: '1.0.0',
  apiVersion: 1,
  options: optionsSchema<{ readonly file: string; readonly sinceMs?: number }>(SCHEMA),
  setup(ctx, options) {
    const file = openSync(options.file, 'a')
    writeSync(file, '\n')
    ctx.hooks.applied.tap(({ index, term, changes, wallTime }) => {
      if (wallTime < (options.sinceMs ?? 0)) return
      const rows = changes.map((change): Row => {
        const { revision, type, key, createRevision, version, previousRevision, requestId, value } = change
        const held = value === undefined ? null : heldOf(value)
        return [revision, type, key, held, createRevision, version, previousRevision, requestId ?? null]
      })
      const line: Line = [index, term, rows]
      writeSync(file, `${JSON.stringify(line)}\n`)
    })
    ctx.onClose(() => closeSync(file))
  },
})

/** One history for each run of a node. A line that was cut by a kill was not reported to any client. */
export async function readObservedHistories(source: string, file: string): Promise<ObservedHistory[]> {
  const text = await readFile(file, 'utf8').catch(() => '')
  const histories: ObservedHistory[] = []
  let changes: ObservedChange[] = []
  for (const line of text.split('\n').slice(0, -1)) {
    if (line === '') {
      changes = []
      histories.push({ source: histories.length === 0 ? source : `${source}.${histories.length}`, changes })
      continue
    }
    const [index, term, rows] = JSON.parse(line) as Line
    for (const row of rows) {
      const [revision, type, key, value, createRevision, version, previousRevision, requestId] = row
      const what = { revision, index, term, type, key, value }
      changes.push({ ...what, createRevision, version, previousRevision, requestId })
    }
  }
  return histories
}
