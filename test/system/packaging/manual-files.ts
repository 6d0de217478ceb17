import assert from 'node:assert/strict'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { root } from './shell.ts'

/** Writes the two JavaScript files of a page of the manual into a project. */
export function writeFilesOf(path: string, project: string): void {
  const page = readFileSync(join(root, path), 'utf8')
  const blocks = [...page.matchAll(/^```js (.+)\n([^]*?)^```$/gm)]
  assert.equal(blocks.length, 2)
  for (const [, name, text] of blocks) {
    mkdirSync(dirname(join(project, name!)), { recursive: true })
    writeFileSync(join(project, name!), text!)
  }
}

/** Adds properties, given as code, to the config in the manual's store.js. */
export function configureStore(project: string, properties: string): void {
  const store = join(project, 'store.js')
  writeFileSync(store, readFileSync(store, 'utf8').replace('shared: true', `$&, ${properties}`))
}
