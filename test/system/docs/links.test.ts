/** The links and source paths in the manual exist, in the repository and in the installed package. */
import assert from 'node:assert/strict'
import { existsSync, globSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { builtins } from '../../../plugins/index.ts'
import { sectionsOf } from '../../../scripts/index-pages.ts'

const root = fileURLToPath(new URL('../../../', import.meta.url))
const read = (file: string) => readFileSync(root + file, 'utf8')
const find = (pattern: string) => globSync(pattern, { cwd: root }).map((path) => path.replaceAll('\\', '/'))
const prose = (page: string) => read(page).replaceAll(/^```[^]*?^```$/gm, '')

const pages = [
  ...find('*.md'),
  ...find('docs/**/*.md'),
  ...find('{.ci,scripts,test}/**/README.md'),
  'docs/llms.txt',
]

const links = pages.flatMap((page) =>
  [...prose(page).matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)/g)].map(([text, path, anchor]) => ({
    page,
    text,
    target: path === '' ? page : posix.join(posix.dirname(page), path!),
    anchor,
  })),
)

/** The anchors that GitHub derives from the headings. */
const anchorsOf = (page: string) =>
  [...prose(page).matchAll(/^#+ (.+)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replaceAll(/[^\w\s-]/g, '')
      .replaceAll(' ', '-'),
  )

/** By `files` of package.json, which has only plain paths; npm always adds the README. */
function isPacked(path: string): boolean {
  const { files } = JSON.parse(read('package.json')) as { files: string[] }
  const rule = files.findLast((one) => `${path}/`.startsWith(`${one.replace(/^!/, '')}/`))
  return path === 'README.md' || (rule !== undefined && !rule.startsWith('!'))
}

test('every link and anchor exists', () => {
  assert.ok(links.length > 200, `found ${links.length} links`)
  const broken = links.filter(
    ({ target, anchor }) =>
      !existsSync(root + target) || (anchor !== undefined && !anchorsOf(target).includes(anchor)),
  )
  assert.deepEqual(broken, [])
})

test('every source path that a page cites exists', () => {
  const cited = pages.flatMap((page) =>
    [...prose(page).matchAll(/`((?:core|engine|plugins|runtime|test|bench|scripts|docs)\/[\w./-]*)`/g)].map(
      ([, path]) => ({ page, path: path! }),
    ),
  )
  assert.ok(cited.length > 50, `found ${cited.length} paths`)
  assert.deepEqual(
    cited.filter(({ path }) => !existsSync(root + path)),
    [],
  )
})

test('the index describes every page, and llms.txt links to the same', () => {
  const listed = sectionsOf(read('docs/index.md')).flatMap((section) =>
    section.pages.map(({ path }) => posix.join('docs', path)),
  )
  assert.deepEqual(
    find('docs/{.,guides,internals}/*.md').filter((page) => !listed.includes(page)),
    ['docs/index.md'],
  )
  const linked = new Set(links.filter(({ page }) => page === 'docs/llms.txt').map(({ target }) => target))
  assert.deepEqual(
    listed.filter((page) => !linked.has(page)),
    [],
    'docs/llms.txt is outdated: npm run schema',
  )
  assert.ok(isPacked('docs/llms.txt'))
})

test('README and the example config have a line for each built-in plugin', () => {
  const names = Object.keys(builtins).sort()
  const namesIn = (file: string, line: RegExp) =>
    [...read(file).matchAll(line)].map(([, name]) => name!).sort()
  assert.deepEqual(namesIn('README.md', /^- \[`([\w-]+)`\]/gm), names)
  assert.deepEqual(
    namesIn('concord.config.ts', /^ {4}(?:\/\/ )?'?([\w-]+)'?: (?:true|false|\{ keep)/gm),
    names,
  )
})

test('the package contains what its pages link to', () => {
  // README also shows readers of the repository where the minimal core is.
  const ofManual = links.filter(
    ({ page, target }) => page !== 'README.md' || !/^core\/(?:raft|machine|hooks)\/$/.test(target),
  )
  assert.deepEqual(
    ofManual.filter(({ page, target }) => isPacked(page) && !isPacked(target)),
    [],
  )
})

test('the package contains the pages that messages and alerts name', () => {
  const sources = [...find('{core,engine,plugins,runtime}/**/*.ts'), ...find('docs/deploy/**/*.{yml,yaml}')]
  const named = new Set(sources.flatMap((file) => read(file).match(/\bdocs\/[\w/-]+\.md/g) ?? []))
  assert.ok(named.has('docs/cli.md') && named.has('docs/runbook.md'))
  assert.deepEqual(
    [...named].filter((page) => !existsSync(root + page) || !isPacked(page)),
    [],
  )
})
