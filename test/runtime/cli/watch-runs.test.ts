// The saved position of a watch that runs a command, when a snapshot is too large for one run; and its reports of outages.

import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Batch } from '../../../runtime/cli/watch/batches.ts'
import { Cli } from '../../../runtime/cli/cli.ts'
import { WatchRuns } from '../../../runtime/cli/watch/watch-runs.ts'
import { reportingOutages } from '../../../runtime/cli/watch/watch.ts'
import { temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

/** Fails in the run that has the end of the snapshot. */
const SCRIPT = `
import { text } from 'node:stream/consumers'
process.exit((await text(process.stdin)).includes('"end"') ? 3 : 0)
`

test('the position of a snapshot is saved only after its last run', async (t) => {
  const state = join(await temporary(t), 'position')
  const part = [{ key: 'k', type: 'put', value: 'x'.repeat(17 * 1024 * 1024) }]
  const snapshot: Batch[] = [
    { revision: 7, changes: [], snapshot: 'begin' },
    { revision: 7, changes: part, snapshot: 'part' },
    { revision: 7, changes: [], snapshot: 'end' },
  ]
  const command = [process.execPath, '--input-type=module', '-e', SCRIPT]
  const options = { command, latest: false, keepGoing: false, state, clusterId: 'c' }
  const runs = new WatchRuns(new Cli({}), options)
  async function* watch(): AsyncGenerator<Batch> {
    yield* snapshot
  }
  const { message } = await rejection(runs.follow(watch, true))
  assert.match(message, /ended with 3 at revision 7/)
  assert.equal(existsSync(state), false, 'the next start begins the snapshot anew')
})

test('the loss and the return of the node are reported once, and are not printed as batches', async () => {
  const lost = { revision: 7, changes: [], disconnectedMs: 1000, disconnectReason: 'no node runs on ./data' }
  const heartbeat = { ...lost, disconnectedMs: 2000, leaderlessMs: 2000 }
  const begin = { revision: 9, changes: [], snapshot: 'begin', disconnectedMs: 0 } as const
  async function* watch(): AsyncGenerator<Batch> {
    yield* [lost, heartbeat, { revision: 7, changes: [], disconnectedMs: 0 }, lost, begin]
  }
  const hints: string[] = []
  const printed: Batch[] = []
  for await (const batch of reportingOutages({ hint: (text) => void hints.push(text) }, watch()))
    printed.push(batch)
  assert.deepEqual(printed, [heartbeat, begin])
  const loss = 'watch: lost the node at revision 7, reconnecting: no node runs on ./data'
  assert.deepEqual(hints, [
    loss,
    'watch: connected again, at revision 7',
    loss,
    'watch: connected again, at revision 9',
  ])
})
