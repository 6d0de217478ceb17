/** Checks docs/internals/raft.md: it lists every file of the core, and its steps name existing functions. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'

const core = new URL('../../../core/raft/', import.meta.url)
const page = readFileSync(new URL('../../../docs/internals/raft.md', import.meta.url), 'utf8')

test('every file of the core has one row', () => {
  const files = readdirSync(core).filter((file) => file.endsWith('.ts'))
  const rows = [...page.matchAll(/^\| `(\S+\.ts)` \|/gm)].map(([, file]) => file!)
  assert.deepEqual(rows.sort(), files.sort())
})

test('every step names a function in its file', () => {
  // A step names a function, followed by its file in parentheses.
  const steps = [...page.matchAll(/`(\w+)`\s\(`([\w-]+\.ts)`\)/g)]
  assert.ok(steps.length > 50, `found ${steps.length} steps`)
  const missing = steps.filter(([, name = '', file = '']) => {
    const source = readFileSync(new URL(file, core), 'utf8')
    return !new RegExp(`^(?:export )?function ${name}\\b`, 'm').test(source)
  })
  assert.deepEqual(
    missing.map(([line]) => line),
    [],
  )
})
