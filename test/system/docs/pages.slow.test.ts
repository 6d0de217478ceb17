/**
 * Checks the examples in README.md and the pages for users: every TypeScript block compiles and runs in its
 * page's project, and a text block after it has its output. If the page starts a node, that runs beside its blocks.
 *
 * A block with a file name after "```ts" is a whole program. A block that has nothing after "```ts" is a
 * fragment, which continues the nearest program above it. The fragments of a program run in the page's order, just
 * before its last line `await db.close()`, or else at its end. A fragment sees the variables of the program and of
 * earlier fragments, and may declare the same names again. It may have imports of one line each, but no exports.
 */
import assert from 'node:assert/strict'
import { readFileSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { type Project, project } from '../../engine/plugin-host/project.ts'
import { fileNode } from '../../support/node.ts'
import { examplesOfDocstrings } from './docstring-examples.ts'

const isTest = (file: string) => file.endsWith('.test.ts')

/** A program, or one of its fragments. */
interface Part {
  readonly text: string
  /** The output, if the page has one. */
  readonly prints: string | undefined
}

/** A program together with its fragments. */
interface Block {
  readonly file: string
  readonly text: string
  /** The output that the page shows for the program, and then for each fragment. */
  readonly prints: (string | undefined)[]
}

/** Printed before each fragment and after the last one, so that their outputs can be told apart. */
const DIVIDER = '--- fragment ---'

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

function withFragments(program: string, fragments: Part[]): string {
  if (fragments.length === 0) return program
  const importLine = /^import .*\n/gm
  const imports = new Set(fragments.flatMap(({ text }) => text.match(importLine) ?? []))
  const divider = `console.log('${DIVIDER}');\n`
  // Each fragment opens a scope inside that of the previous fragment.
  const scopes = fragments.map(({ text }) => `{\n${divider}${text.replace(importLine, '')}`)
  const close = [...program.matchAll(/^await db\.close\(\)/gm)].at(-1)?.index ?? program.length
  return [
    ...[...imports].filter((line) => !program.includes(line)),
    program.slice(0, close),
    ...scopes,
    '}\n'.repeat(scopes.length),
    divider,
    program.slice(close),
  ].join('')
}

/** Splits what a block has printed into the output of its program, and that of each fragment. */
function outputsOf(printed: string): string[] {
  const [beginning = '', ...ofFragments] = printed.split(`${DIVIDER}\n`)
  const end = ofFragments.pop() ?? ''
  return [beginning + end, ...ofFragments]
}

function blocksOf(page: string): Block[] {
  const found = [...markdownOf(page).matchAll(/^```(\w*) ?(.*)\n([^]*?)^```$/gm)]
  const programs: (Part & { file: string; fragments: Part[] })[] = []
  for (const [at, [, language, file = '', text = '']] of found.entries()) {
    if (language !== 'ts') continue
    const [, next, , nextText] = found[at + 1] ?? []
    const part = { text, prints: next === 'text' ? nextText : undefined }
    if (file === '') {
      const program = programs.at(-1)
      assert.ok(program !== undefined, `${page}: a fragment needs a block with a file name above it`)
      program.fragments.push(part)
    } else {
      assert.match(file, /^[\w.-]+\.m?ts$/, `${page}: a block of TypeScript has a file name, or no name`)
      programs.push({ ...part, file, fragments: [] })
    }
  }
  return programs.map(({ file, text, prints, fragments }) => ({
    file,
    text: withFragments(text, fragments),
    prints: [prints, ...fragments.map((fragment) => fragment.prints)],
  }))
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
  'docs/shared.md',
  'docs/telemetry.md',
  'docs/testing.md',
  'docs/thread.md',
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
    const examples = examplesOfDocstrings().map(({ file, text }) => at.write(file, text))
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
      for (const [n, { file, prints }] of modules.entries()) {
        const outputs = outputsOf(printed[n]!)
        const expected = prints.map((shown, part) => shown ?? outputs[part])
        assert.deepEqual(outputs, expected, file)
      }
      // A test checks its whole process, so it needs one of its own.
      for (const { file } of own.filter((block) => isTest(block.file)))
        await at.run(join(folder, file), folder)
    })
  }
})
