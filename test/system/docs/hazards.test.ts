/** Checks docs/internals/hazards.md: every hazard has a test, and the tests cite no other numbers. */
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { test } from 'node:test'

const root = new URL('../../../', import.meta.url)
const read = (path: string): string => readFileSync(new URL(path, root), 'utf8')
const COUNT = 110
const TITLE = /(?<![\w.])(?:t\.)?(?:test|it|describe)\(\s*(?:'[^'\n]+'|`[^`\n]+`|"[^"\n]+")/g

interface TestFile {
  readonly path: string
  readonly text: string
}

const numbersIn = (text: string): string[] => text.match(/\bH\d{2,}\b/g) ?? []

/** The test of a Raft script takes the numbers in its title from the script's first paragraph. */
function titlesOf({ path, text }: TestFile): string[] {
  return path.endsWith('.txt') ? text.split('\n\n', 1) : (text.match(TITLE) ?? [])
}

/** The hazards that no title names. */
function untested(ids: readonly string[], files: readonly TestFile[]): string[] {
  const tested = new Set(files.flatMap(titlesOf).flatMap(numbersIn))
  return ids.filter((id) => !tested.has(id))
}

/** The numbers that are not in `ids`. Whole files are searched, because some titles come from tables. */
function unlisted(ids: readonly string[], files: readonly TestFile[]): string[] {
  return files.flatMap(({ path, text }) =>
    numbersIn(text)
      .filter((id) => !ids.includes(id))
      .map((id) => `${path}: ${id}`),
  )
}

const page = read('docs/internals/hazards.md')
const listed = [...page.matchAll(/^\| (H\d+) \| [^|]+ \| [^|]+ \|$/gm)].map(([, id = '']) => id)
const testFiles = globSync(['test/**/*.test.ts', 'test/core/raft/scripts/*.txt'], { cwd: root })
  // The examples in this file must not count as tests of a hazard.
  .filter((path) => basename(path) !== basename(import.meta.filename))
  .map((path) => ({ path, text: read(path) }))

test('every hazard has one row with a rule, in order', () => {
  const expected = Array.from({ length: COUNT }, (_, at) => `H${String(at + 1).padStart(2, '0')}`)
  assert.deepEqual(listed, expected)
})

test('every hazard has a test with its number in the title', () => {
  assert.deepEqual(untested(listed, testFiles), [])
})

test('every number of a hazard in the tests is on the page', () => {
  assert.deepEqual(unlisted(listed, testFiles), [])
})

test('a test may wait for a second release only until that release exists', () => {
  const releases = read('CHANGELOG.md').match(/^## \[\d.*\] - \d{4}/gm) ?? []
  assert.ok(
    releases.length < 2 || !page.includes('*needs a second release*'),
    'a second release exists: write the test that hazards.md announces, and remove the remark',
  )
})

test('the check counts only titles as tests, and finds unlisted numbers anywhere', () => {
  const files = [
    { path: 'a.test.ts', text: "// H01\ntest(\n  'H02, H03: a claim', () => pattern.test('H04'))" },
    { path: 'b.txt', text: '# H05\n\n# H06, H100' },
  ]
  const ids = ['H01', 'H02', 'H03', 'H04', 'H05', 'H06']
  assert.deepEqual(untested(ids, files), ['H01', 'H04', 'H06'])
  assert.deepEqual(unlisted(ids, files), ['b.txt: H100'])
})
