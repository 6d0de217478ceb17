/** Checks docs/runbook.md against the alerts that link to it, and the commands that it contains. */
import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import type { Command } from 'commander'
import { Cli } from '../../../runtime/cli/cli.ts'
import { addPluginVerb, verbsOfPlugins } from '../../../runtime/cli/plugin-verbs.ts'
import { createProgram } from '../../../runtime/cli/program.ts'

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
const page = read('docs/runbook.md')
const alerts = read('docs/deploy/prometheus/alerts.yml')
const names = [...alerts.matchAll(/- alert: (\w+)/g)].map(([, name]) => name!)

interface Entry {
  readonly title: string
  readonly text: string
}

const entriesOf = (markdown: string): Entry[] =>
  markdown
    .split(/^### /m)
    .slice(1)
    .map((section) => {
      const [title = '', ...lines] = section.split('\n')
      return { title, text: lines.join('\n') }
    })

test('every alert has an entry, and every entry has an alert', () => {
  assert.ok(names.length > 20)
  assert.deepEqual(
    entriesOf(page).map(({ title }) => title),
    names,
  )
})

test('every entry says what the alert means, what to look at and what to do', () => {
  for (const { title, text } of entriesOf(page)) {
    for (const part of ['Means', 'Look at', 'Do']) {
      assert.match(text, new RegExp(`^\\*\\*${part}:\\*\\*\\s\\S`, 'm'), `${title}: ${part}`)
    }
  }
})

test('every alert links to its entry', () => {
  const links = [...alerts.matchAll(/runbook: docs\/runbook\.md#(\w+)/g)].map(([, anchor]) => anchor)
  assert.deepEqual(
    links,
    names.map((name) => name.toLowerCase()),
  )
})

const program = createProgram().command
for (const verb of await verbsOfPlugins(new Cli({}), 'built in'))
  addPluginVerb(program, verb, async () => undefined)

/** The problem in a command line; undefined if the verb and its flags exist. */
function problemWith(line: string): string | undefined {
  const words = line.split(/\s+/).slice(1)
  let verb: Command = program
  for (const word of words) {
    const inner = verb.commands.find((command) => command.name() === word)
    if (inner === undefined) break
    verb = inner
  }
  if (verb === program || verb.commands.length > 0) return `${line}: no such verb`
  const known = [...program.options, ...verb.options].flatMap(({ long, short }) => [long, short])
  const unknown = words.find((word) => word.startsWith('-') && !known.includes(word))
  return unknown === undefined ? undefined : `${line}: no flag ${unknown}`
}

test('every command of the runbook exists, with its flags', () => {
  const blocks = [...page.matchAll(/^concord .*?(?=\s+#|$)/gm)].map(([line]) => line)
  const inline = [...page.matchAll(/`(concord [^`]+)`/g)].map(([, line]) => line!)
  assert.ok(blocks.length >= 2 && inline.length > 20)
  const commands = [...blocks, ...inline].map((line) => line.replace(/ > .*/, ''))
  assert.deepEqual(
    commands.map(problemWith).filter((problem) => problem !== undefined),
    [],
  )
})

/** The anchors that GitHub generates for headings. */
const anchorsOf = (markdown: string): string[] =>
  [...markdown.matchAll(/^#+ (.+)$/gm)].map(([, heading]) =>
    heading!
      .toLowerCase()
      .replaceAll(/[^\w\s-]/g, '')
      .replaceAll(' ', '-'),
  )

test('links in the pages for operators are valid', () => {
  for (const from of ['docs/runbook.md', 'docs/monitoring.md']) {
    const links = [...read(from).matchAll(/\]\(([^)#]*)#?([^)]*)\)/g)]
    assert.ok(links.length > 5)
    for (const [link, path = '', anchor] of links) {
      const target = path === '' ? from : `docs/${path}`
      assert.ok(existsSync(new URL(`../../../${target}`, import.meta.url)), `${from}: ${link}`)
      if (anchor !== '') assert.ok(anchorsOf(read(target)).includes(anchor!), `${from}: ${link}`)
    }
  }
})

test('the check of commands detects unknown verbs and flags', () => {
  assert.match(problemWith('concord fly')!, /no such verb/)
  assert.match(problemWith('concord member')!, /no such verb/)
  assert.match(problemWith('concord members --wings')!, /no flag --wings/)
})
