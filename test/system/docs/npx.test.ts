// Outside a project that has Concord installed, a plain npx would fetch a package of that name, which is not ours.

import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'

const root = join(import.meta.dirname, '../../..')
const FETCHING = /\b(?:npx|bunx|dlx)(?:\s+(?!--no-install\b)-\S+)*\s+concord\b/

test('no page, template or message lets npx fetch the command', () => {
  const patterns = ['*.{md,ts,json}', '{core,engine,runtime,plugins,docs,.github}/**']
  const files = globSync(patterns, { cwd: root, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
  assert.ok(files.length > 1000, `found only ${files.length} files`)
  const fetching = files.filter((file) => FETCHING.test(readFileSync(file, 'utf8')))
  assert.deepEqual(fetching, [], 'write `concord`, or `npx --no-install concord-kv` where it is to be pasted')
})
