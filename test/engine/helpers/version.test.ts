import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isTooOld, VERSION } from '../../../engine/helpers/version.ts'

test('versions are compared by their numbers, and not as text', () => {
  for (const version of [undefined, '', '0.0.9', '0.0.100', '0.1', '0.1.3', '0.1.3-rc.9'])
    assert.equal(isTooOld(version), true, version)
  for (const version of [VERSION, `${VERSION}-rc.1`, '0.100.0', '1.0.0', '10.0.0'])
    assert.equal(isTooOld(version), false, version)
})
