/** Bugs that make the cache stale, `K`. */
import type { Mutant } from './mutant.ts'

const mutant = (id: string, name: string, file: string, find: string, put: string): Mutant => ({
  id,
  name,
  needs: 'node',
  directed: 'cache',
  edits: [{ file: `plugins/cache/${file}`, find, put }],
})

export const cacheMutants: readonly Mutant[] = [
  mutant(
    'K01',
    'stores a value whose load began before an invalidation',
    'slice.ts',
    'loadedAt < changedAt',
    'false',
  ),
  mutant(
    'K02',
    'shares a load that began before an invalidation',
    'caller/shared-loads.ts',
    'changedAt <= Number(revision)',
    'true',
  ),
  mutant(
    'K03',
    'reads a cache on a node that is behind',
    'item-reader.ts',
    'const catchingUp = whenCurrent(call.space)',
    'const catchingUp = undefined',
  ),
  mutant(
    'K04',
    'serves the items of an invalidated tag until they are removed',
    'item-reader.ts',
    'awaitsSweep(local, generation, item)',
    'false',
  ),
  mutant(
    'K05',
    'accepts a load from before a forgotten invalidation',
    'records.ts',
    'let latest = floor',
    'let latest = 0',
  ),
  mutant(
    'K06',
    'serves an item whose failed invalidation waits in the backlog',
    'methods.ts',
    'isStale?.(answer.ticket) === true',
    'false',
  ),
  {
    ...mutant(
      'K07',
      'gives up a failed invalidation',
      'caller/removals.ts',
      'mayPass && !ctx.signal.aborted',
      'false',
    ),
    test: {
      file: 'test/plugins/cache/outages.slow.test.ts',
      pattern: /a failed clear is applied after the outage, without/,
    },
  },
  mutant(
    'K08',
    'ignores the tags of a wide item',
    'item-reader.ts',
    'idOf(key), wideTags)',
    'idOf(key), [])',
  ),
]
