// Every sequence of the events of history-model.ts, up to a depth: no cluster becomes ready on old data, ordinary events need no
// operator, the printed command ends each fork, and retention deletes nothing across one. No cluster starts empty, unasked, beside
// backups of its name, or is ready below a revision that they show. A founding waits for a missing backup that a mark names, and
// retention keeps what a founder would restore.
//
// The test begins with prepared situations, such as a cluster that has made one backup. From each, it tries every
// sequence of four events, or of six before a release. It also runs some longer, fixed sequences.
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import { rounds } from '../../support/repeats.ts'
import { omitStacks } from '../../support/stacks.ts'
import { EVENTS, RARE_EVENTS, World } from './history-model.ts'

const DEPTH = rounds(4, 6)
const BACKED_UP = ['founding', 'write', 'backup']
const RELEASE = 'the other release is deployed'
const FORKED = [...BACKED_UP, 'loss of all', 'founding', 'write', 'backup', 'loss of all']
const REPLACED = [...BACKED_UP, 'orderly stop', 'founding', 'write']
const EARLIER = [...BACKED_UP, 'loss of all', RELEASE, 'founding', 'backup', 'loss of all', RELEASE]
const UPLOADING = [...BACKED_UP, 'write', 'loss of all during an upload', 'founding']

/** The events before the enumeration, so that its depth is spent where histories differ. */
const STARTS: Readonly<Record<string, readonly string[]>> = {
  'a backup': BACKED_UP,
  'a write that no backup has': [...BACKED_UP, 'write', 'loss of all', 'founding'],
  'an orderly stop and a founding': REPLACED,
  'a second cluster with writes': FORKED,
  'a second cluster of the earlier build': EARLIER,
  'an empty start on request': [...BACKED_UP, 'loss of all', 'start empty', 'backup', 'loss of all'],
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

const UNASKED = 'continue an old disk unasked'
const CHOICE = 'choose the old disk'

/** Sequences beyond the usual depth. */
const CASES: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'retention keeps the last backup of a former cluster that has stopped again': [
    ['orderly stop', UNASKED, 'orderly stop', 'an old disk returns'],
    ['orderly stop', UNASKED, 'orderly stop', UNASKED],
    ['loss of all', UNASKED, 'orderly stop', 'an old disk returns'],
  ].map((events) => [...REPLACED, ...events, 'backup', 'retention']),
  'retention keeps the chosen backup after the earlier build has restored the other side': [
    FORKED,
    EARLIER,
  ].map((start) => [...start, RELEASE, CHOICE, 'founding', RELEASE, 'retention']),
  'a backup that was given up does not count when that of the chosen cluster has expired': [
    FORKED,
    EARLIER,
  ].flatMap((start) =>
    [
      ['orderly stop', 'founding'],
      ['orderly stop', 'the last disk returns'],
      ['loss of all', 'the last disk returns'],
      ['loss of all during an upload', 'the last disk returns'],
    ].map((end) => [
      ...start,
      'the oldest file expires',
      CHOICE,
      'a founding at a wrong or late destination',
      ...end,
    ]),
  ),
  'a backup that was given up does not count when that of the chosen cluster is damaged': [
    [...FORKED, 'the newest backup is damaged', 'recover', 'orderly stop', CHOICE, 'founding'],
  ],
}

const ALL_EVENTS = { ...EVENTS, ...RARE_EVENTS }
const isRare = (name: string): boolean => name in RARE_EVENTS

const NAMES = Object.keys(ALL_EVENTS)

async function worldAfter(path: readonly string[]): Promise<World> {
  const world = new World()
  for (const name of path) assert.ok(await ALL_EVENTS[name]!(world), name)
  return world
}

interface Search {
  /** How often each outcome has occurred. */
  readonly seen: Map<string, number>
  /** For each state, the greatest depth to which it is explored. */
  readonly depths: Map<string, number>
}

/** A sequence with rare events is shorter by one, to bound the time. */
async function explore(world: World, path: readonly string[], left: number, search: Search): Promise<void> {
  const { seen, depths } = search
  const hadRare = path.some(isRare)
  // Many sequences lead to the same state, and what can follow depends on nothing else.
  const state = hash('sha1', JSON.stringify([hadRare, world.clone()]), 'base64')
  if (left <= (depths.get(state) ?? 0)) return
  depths.set(state, left)
  const count = (what: string): unknown => seen.set(what, (seen.get(what) ?? 0) + 1)
  for (const name of NAMES) {
    const rest = left - (isRare(name) && !hadRare ? 2 : 1)
    if (rest < 0) continue
    const next = world.clone()
    try {
      const result = ALL_EVENTS[name]!(next)
      // Most events are synchronous, and cost less than an `await`.
      if (!(typeof result === 'boolean' ? result : await result)) continue
    } catch (error) {
      assert.fail(`${(error as Error).message}, after: ${[...path, name].join(', ')}`)
    }
    count('sequences')
    if (next.seen !== undefined) count(next.seen)
    // An instance that only waits has changed nothing.
    const isSame = next.seen !== undefined && next.running === world.running && next.files === world.files
    if (rest > 0 && !isSame) await explore(next, [...path, name], rest, search)
  }
}

for (const [title, paths] of Object.entries(CASES))
  test(title, async () => {
    for (const path of paths) {
      // The last event makes the checks, and may rightly change nothing.
      const run = async () => ALL_EVENTS[path.at(-1)!]!(await worldAfter(path.slice(0, -1)))
      await assert.doesNotReject(run, path.join(', '))
    }
  })

test('no sequence of events makes old data current', async (t) => {
  // The keeper throws for each wait. The sequence locates a failure, so no stack is needed.
  omitStacks(t)
  const seen = new Map<string, number>()
  const search = { seen, depths: new Map<string, number>() }
  for (const start of Object.values(STARTS))
    await explore(await worldAfter(start), start, start.some(isRare) ? DEPTH - 1 : DEPTH, search)
  t.diagnostic(JSON.stringify(Object.fromEntries(seen)))
  const answers = ['behind', 'current', 'empty', 'ended', 'fork', 'missing', 'restore', 'sequences', 'wait']
  assert.deepEqual([...seen.keys()].sort(), answers)
})
