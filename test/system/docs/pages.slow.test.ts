/**
 * Checks the examples in README.md and the pages for users: every named TypeScript block compiles and runs in
 * its own project, and a text block after it has its output. If the page starts a node, that runs beside its blocks.
 */
import assert from 'node:assert/strict'
import { readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { type Project, project } from '../../engine/plugin-host/project.ts'
import { fileNode } from '../../support/node.ts'

const isTest = (file: string) => file.endsWith('.test.ts')

interface Block {
  readonly file: string
  readonly text: string
  /** The output, if the page has one. */
  readonly prints: string | undefined
}

const markdownOf = (page: string): string =>
  readFileSync(new URL(`../../../${page}`, import.meta.url), 'utf8')

/** The plugins of the node that the page tells its reader to start; undefined if it starts none. */
function pluginsOfNode(page: string): Record<string, true> | undefined {
  const command =
    /^npx --no-install concord-kv init(?: --plugins (\S+))? && npx --no-install concord-kv start/m.exec(
      markdownOf(page),
    )
  if (command === null) return undefined
  return Object.fromEntries(command[1]?.split(',').map((name) => [name, true]) ?? [])
}

function blocksOf(page: string): Block[] {
  const found = [...markdownOf(page).matchAll(/^```(\w*) ?(.*)\n([^]*?)^```$/gm)]
  return found.flatMap(([, language, file = '', text = ''], at) => {
    if (language !== 'ts') return []
    assert.match(file, /^[\w.-]+\.m?ts$/, `${page}: every block of TypeScript is named, so that it is run`)
    const [, next, , nextText] = found[at + 1] ?? []
    return [{ file, text, prints: next === 'text' ? nextText : undefined }]
  })
}

/** The `@example` of each docstring, as a module. One that opens no store gets a `db`. */
function examplesOfMethods(): { file: string; text: string }[] {
  const sections = markdownOf('docs/methods.md').split(/^### /m)
  return sections.flatMap((section) =>
    [...section.matchAll(/^```ts\n([^]*?)^```$/gm)].map(([, code = ''], at) => ({
      file: join('docs/methods', `${section.slice(0, section.indexOf('\n'))}-${at + 1}.ts`),
      text: code.includes('const db =')
        ? code
        : `${code}export declare const db: import('concord-kv').Store\n`,
    })),
  )
}

const pages = [
  'README.md',
  'docs/adapters.md',
  'docs/api.md',
  'docs/audit.md',
  'docs/auth.md',
  'docs/backup.md',
  'docs/clients.md',
  'docs/compression.md',
  'docs/console.md',
  'docs/guides/feature-flags.md',
  'docs/guides/from-redis.md',
  'docs/guides/leader-election.md',
  'docs/guides/locks.md',
  'docs/guides/cache.md',
  'docs/guides/messages.md',
  'docs/guides/rate-limits.md',
  'docs/guides/schedules.md',
  'docs/guides/service-discovery.md',
  'docs/guides/sessions.md',
  'docs/history.md',
  'docs/http.md',
  'docs/metrics.md',
  'docs/query.md',
  'docs/telemetry.md',
  'docs/testing.md',
  'docs/tracing.md',
  'docs/watch.md',
]

/** The packages that the examples import, as an application would have them. */
const DEPENDENCIES = [
  '@fastify',
  '@openfeature',
  '@opentelemetry',
  '@types',
  'express',
  'express-session',
  'fastify',
  'keyv',
  'pino',
  'socket.io',
  'unstorage',
  'zod',
]

/** Makes the blocks import dist/ by the package's own exports, as a reader's would. That also loads faster than the sources. */
function linkBuiltPackage(at: Project): void {
  const installed = at.path('node_modules/concord-kv')
  rmSync(installed, { recursive: true })
  symlinkSync(fileURLToPath(new URL('../../..', import.meta.url)), installed, 'junction')
}

describe('the pages for users', () => {
  const blocks = pages.flatMap((page) => {
    const found = blocksOf(page)
    assert.ok(found.length > 0, `${page} has no block of TypeScript`)
    return found.map((block) => ({ ...block, page, folder: page.replace('.md', '') }))
  })
  let at: Project
  before(() => {
    at = project()
    linkBuiltPackage(at)
    for (const beside of DEPENDENCIES) at.link(beside)
    for (const { folder, file, text } of blocks) at.write(join(folder, file), text)
  })
  after(() => at[Symbol.dispose]())

  // All files at once, because the compiler reads everything that the entries import each time.
  test('every block compiles, and so does every example of a docstring', () => {
    const examples = examplesOfMethods().map(({ file, text }) => at.write(file, text))
    assert.ok(examples.length >= 18)
    assert.deepEqual(at.typecheck([...blocks.map(({ folder, file }) => join(folder, file)), ...examples]), [])
  })

  for (const page of pages) {
    test(`${page}: every block runs, and prints the output on the page`, async (t) => {
      const own = blocks.filter((block) => block.page === page)
      const folder = page.replace('.md', '')
      const plugins = pluginsOfNode(page)
      if (plugins !== undefined) await fileNode(t, at.path(folder), { plugins })
      const modules = own.filter(({ file }) => !isTest(file))
      const printed = await at.runAll(
        modules.map(({ file }) => join(folder, file)),
        folder,
      )
      assert.equal(printed.length, modules.length)
      for (const [n, { file, prints = printed[n] }] of modules.entries()) {
        assert.equal(printed[n], prints, file)
      }
      // A test checks its whole process, so it needs one of its own.
      for (const { file } of own.filter((block) => isTest(block.file)))
        await at.run(join(folder, file), folder)
    })
  }
})
