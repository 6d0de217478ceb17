/** Checks docs/start.md without running it. test/system/packaging/tutorials.ts follows it in an installed package. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { project } from '../../engine/plugin-host/project.ts'
import { atEnd } from '../../support/node.ts'

const read = (file: string): string => readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8')
const page = read('docs/start.md')

test("start.md installs the package by README's commands, which the tests of packaging run", () => {
  assert.ok(read('README.md').includes(/^```sh\n[^]*?^```$/m.exec(page)![0]))
})

test('the files of start.md compile', (t) => {
  const at = project()
  atEnd(t, async () => at[Symbol.dispose]())
  const files = [...page.matchAll(/^```ts (.*)\n([^]*?)^```$/gm)].map(([, name, text]) =>
    at.write(name!, text!),
  )
  assert.equal(files.length, 3)
  assert.deepEqual(at.typecheck(files), [])
})
