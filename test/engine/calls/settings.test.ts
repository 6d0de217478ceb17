/** Replicated settings: the config accepts exactly what the state machine supports. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { configSchema } from '../../../runtime/config/schema.ts'
import { DEFAULT_SETTINGS, SETTING_BOUNDS } from '../../../core/machine/index.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

test('bounds and defaults of replicated limits are the same in the schema and in the machine', () => {
  const { limits, requests } = configSchema.properties
  const pairs = [
    ['valueBytes', limits.properties.valueBytes],
    ['batch', limits.properties.batch],
    ['requests.keepMs', requests.properties.keepMs],
    ['requests.max', requests.properties.max],
  ] as const
  for (const [name, option] of pairs) {
    assert.deepEqual(SETTING_BOUNDS[name], [option.minimum, option.maximum], name)
    assert.equal(DEFAULT_SETTINGS[name], option.default, name)
  }
})

test('a limit out of bounds is refused at start, and the directory is unchanged', async (t) => {
  const dir = await temporary(t)
  const before = await fileNode(t, dir)
  await before.put('a', 1)
  await before.close()
  const error = await rejection(fileNode(t, dir, { limits: { valueBytes: 100 } }))
  assert.equal(error.code, 'CONFIG_INVALID')
  const after = await fileNode(t, dir, { limits: { valueBytes: 4096 } })
  assert.equal(await after.get('a'), 1)
  assert.equal((await rejection(after.put('b', 'x'.repeat(5000)))).code, 'VALUE_TOO_LARGE')
})
