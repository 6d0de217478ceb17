// Every sequence of the events of history-model.ts, up to a depth: no cluster becomes ready on old data, ordinary events need no
// operator, the printed command ends each fork, and retention deletes nothing across one. No cluster starts empty, unasked, beside
// backups of its name, or is ready below a revision that they show. A founding waits for a missing backup that a mark names, and
// retention keeps what a founder would restore.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rounds } from '../../support/repeats.ts'
import { EVENTS, RARE_EVENTS, World } from './history-model.ts'

const DEPTH = rounds(5, 6)
const BACKED_UP = ['founding', 'write', 'backup']
const RELEASE = 'the other release is deployed'
const FORKED = [...BACKED_UP, 'loss of all', 'founding', 'write', 'backup', 'loss of all']
const UPLOADING = [...BACKED_UP, 'write', 'loss of all during an upload', 'founding']

/** The events before the enumeration, so that its depth is spent where histories differ. */
const STARTS: Readonly<Record<string, readonly string[]>> = {
  'a backup': BACKED_UP,
  'a write that no backup has': [...BACKED_UP, 'write', 'loss of all', 'founding'],
  'an orderly stop and a founding': [...BACKED_UP, 'orderly stop', 'founding', 'write'],
  'a second cluster with writes': FORKED,
  'a second cluster of the earlier build': [
    ...BACKED_UP,
    'loss of all',
    RELEASE,
    'founding',
    'backup',
    'loss of all',
    RELEASE,
  ],
  'a late destination': [...BACKED_UP, 'orderly stop', 'a founding at a wrong or late destination'],
  'a late upload': UPLOADING,
  'a late upload beside a second cluster with writes': [
    ...UPLOADING,
    'write',
    'backup',
    'the late upload arrives',
  ],
  'a fork': [...FORKED, 'continue an old disk unasked', 'write', 'backup'],
}

const ALL_EVENTS = { ...EVENTS, ...RARE_EVENTS }
const isRare = (name: string): boolean => name in RARE_EVENTS

/** A sequence with rare events is shorter by one, to bound the time. */
async function explore(
  world: World,
  path: readonly string[],
  left: number,
  seen: Map<string, number>,
): Promise<void> {
  for (const [name, event] of Object.entries(ALL_EVENTS)) {
    const rest = left - (isRare(name) && !path.some(isRare) ? 2 : 1)
    if (rest < 0) continue
    const next = world.clone()
    try {
      if (!(await event(next))) continue
    } catch (error) {
      assert.fail(`${(error as Error).message}, after: ${[...path, name].join(', ')}`)
    }
    for (const what of ['sequences', next.seen ?? []].flat()) seen.set(what, (seen.get(what) ?? 0) + 1)
    // An instance that only waits has changed nothing.
    const isSame = next.seen !== undefined && next.running === world.running && next.files === world.files
    if (rest > 0 && !isSame) await explore(next, [...path, name], rest, seen)
  }
}

test('no sequence of events makes old data current', async (t) => {
  const seen = new Map<string, number>()
  for (const start of Object.values(STARTS)) {
    const world = new World()
    for (const name of start) assert.ok(await ALL_EVENTS[name]!(world), name)
    await explore(world, start, start.some(isRare) ? DEPTH - 1 : DEPTH, seen)
  }
  t.diagnostic(JSON.stringify(Object.fromEntries(seen)))
  const answers = ['behind', 'current', 'empty', 'ended', 'fork', 'missing', 'restore', 'sequences', 'wait']
  assert.deepEqual([...seen.keys()].sort(), answers)
})
