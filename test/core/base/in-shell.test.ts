// The words of suggested commands.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { inShell } from '../../../engine/plugin.ts'

test('on Windows, a word contains nothing that PowerShell would run', (t) => {
  const { platform } = process
  Object.defineProperty(process, 'platform', { value: 'win32' })
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }))
  assert.deepEqual(['$(calc)', '`";calc', '\u201d;calc', '\\\\host\\c$\\data'].map(inShell), [
    '"`$(calc)"',
    '"``"";calc"',
    '"`\u201d;calc"',
    '"\\\\host\\c$\\data"',
  ])
})
