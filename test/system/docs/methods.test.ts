/** Checks docs/methods.md against the declarations. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { METHOD_SOURCES, methodsPage } from '../../../scripts/methods-page.ts'

const read = (file: string) => readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8')
const sources = METHOD_SOURCES.map(read)
const [store, types] = sources as [string, string]
const page = read('docs/methods.md')
const headings = [...page.matchAll(/^#+ (.+)$/gm)].map(([, heading]) => heading!)

test('the reference of methods is current: npm run schema', () => {
  assert.equal(page, methodsPage(sources))
})

for (const [name, receiver] of [
  ['Store', 'db'],
  ['Concord', 'db'],
  ['Transaction', 'tx'],
  ['LocalReads', 'db.local'],
  ['Cluster', 'db.cluster'],
]) {
  test(`every method of ${name} has a section`, () => {
    // Reads the text, so that a method which the generator overlooks is still expected.
    const [body] = new RegExp(`^export interface ${name} [^]*?^}`, 'm').exec(sources.join(''))!
    const members = [...body.matchAll(/^ {2}(?:readonly )?(\w+)\??[<(:]/gm)].map(
      ([, member]) => `${receiver}.${member}`,
    )
    assert.ok(members.length > 1)
    assert.deepEqual(
      members.filter((member) => !headings.some((heading) => `${heading}.`.startsWith(`${member}.`))),
      [],
    )
  })
}

test('every type that the page names is described once', () => {
  const exported = [...types.matchAll(/^export (?:interface|type) (\w+)/gm)].map(([, name]) => name!)
  const named = exported.filter((name) => name !== 'Transaction' && new RegExp(`\\b${name}\\b`).test(page))
  assert.ok(named.length > 20)
  assert.deepEqual(
    headings.filter((heading) => exported.includes(heading)),
    named,
  )
})

test('a method without a docstring is refused', () => {
  const undocumented = store.replace(/^ {2}\/\*\*.*\n(?= {2}touch\()/m, '')
  assert.throws(() => methodsPage(sources.with(0, undocumented)), /db\.touch has no docstring/)
})
