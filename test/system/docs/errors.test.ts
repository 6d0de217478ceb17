/** Checks docs/errors.md against core/errors.ts. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { ERROR_CODES } from '../../../core/errors.ts'
import { errorsPage } from '../../../scripts/errors-page.ts'

const read = (file: string) => readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8')
const source = read('core/errors.ts')
const page = read('docs/errors.md')

test('the error reference is current: npm run schema', () => {
  assert.equal(page, errorsPage(source))
})

test('every code has one row, with its outcome', () => {
  const rows = [...page.matchAll(/^\| `([A-Z_]+)` \| .{10,} \| ([^|]+) \|$/gm)]
  assert.deepEqual(
    rows.map(([, code, retry]) => [code, retry!.includes('outcome `unknown`') ? 'unknown' : 'not-applied']),
    Object.entries(ERROR_CODES).map(([code, { outcome }]) => [code, outcome]),
  )
})

test('a code without a docstring is refused', () => {
  const undocumented = source.replace(/^ {2}\/\*\*.*\n(?= {2}TIMEOUT:)/m, '')
  assert.throws(() => errorsPage(undocumented), /TIMEOUT has no docstring/)
})
