/** Limits the prose that users have to read. Code blocks do not count, so removing an example gains nothing. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const MAX_WORDS = 68_120
/** The rare cases count too, so that moving a warning there gains nothing. */
const PAGES = [
  'README.md',
  'docs/*.md',
  'docs/guides/*.md',
  'docs/examples/*/README.md',
  'docs/internals/rare-cases.md',
]
/** References that `npm run schema` writes, wholly or for the most part. */
const GENERATED = new Set(['config.md', 'errors.md', 'methods.md'])

const root = fileURLToPath(new URL('../../../', import.meta.url))
const wordsOf = (markdown: string): number =>
  markdown.replaceAll(/^```[^]*?^```$/gm, '').match(/\S+/g)?.length ?? 0

test('only words outside code blocks count', () => {
  assert.equal(wordsOf('One `two`\n\n```ts a.ts\nlet a\n```\n\nthree\n\n```text\nb\n```\n'), 3)
})

test('the prose for users stays within its budget', (t) => {
  const pages = globSync(PAGES, { cwd: root }).filter((page) => !GENERATED.has(basename(page)))
  assert.ok(pages.length > 50, `found ${pages.length} pages`)
  const words = pages.reduce((sum, page) => sum + wordsOf(readFileSync(root + page, 'utf8')), 0)
  t.diagnostic(`${words} of ${MAX_WORDS} words`)
  assert.ok(
    words <= MAX_WORDS,
    `found ${words} words, expected at most ${MAX_WORDS}. Cut repetitions and details that no user can act on; keep warnings, and do not compress sentences`,
  )
})
