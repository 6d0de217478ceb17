// The package docs/examples/concord-plugin-quotas follows the scaffold. The tests in test/system/packaging run that
// package from its tarball.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { VERSION } from '../../../../engine/helpers/version.ts'
import { scaffold } from '../../../../runtime/cli/commands/scaffold.ts'

const docs = fileURLToPath(new URL('../../../../docs', import.meta.url))
const dir = join(docs, 'examples/concord-plugin-quotas')
const read = (file: string) => readFileSync(join(dir, file), 'utf8')

test('its manifest and its compiler options are what `concord plugin new` writes', () => {
  const written = scaffold('quotas')
  for (const file of ['tsconfig.json', 'tsconfig.build.json']) assert.equal(read(file), written[file])
  const manifest = JSON.parse(read('package.json'))
  // A new plugin asks for the patch that wrote it, and the example for any of this minor version.
  const { description, concord, peerDependencies } = manifest
  const expected = JSON.parse(written['package.json']!)
  assert.deepEqual(expected.peerDependencies, { 'concord-kv': `^${VERSION}` })
  assert.deepEqual(peerDependencies, { 'concord-kv': `^${VERSION.replace(/^(\d+\.\d+)\.\d+$/, '$1.0')}` })
  assert.deepEqual(manifest, { ...expected, description, concord, peerDependencies })
})

test('the tutorial opens with a hook of ten lines', () => {
  const [, code] = /^```.*\n([^]*?)\n```$/m.exec(readFileSync(join(docs, 'plugins.md'), 'utf8'))!
  assert.match(code!, /ctx\.hooks/)
  assert.equal(code!.split('\n').length, 10)
})
