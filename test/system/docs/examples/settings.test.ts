// docs/examples/settings.ts: settings follow their keys, and the last valid ones stay if a value is invalid.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Settings } from '../../../../docs/examples/settings.ts'
import { memoryNode } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { restarting } from './restarting.ts'

interface Known {
  readonly uploads: number
  readonly hosts: readonly string[]
}

function parse({ uploads = 10, hosts = [] }: Readonly<Record<string, unknown>>): Known {
  if (typeof uploads !== 'number') throw new TypeError(`uploads: found ${typeof uploads}, expected a number`)
  return { uploads, hosts: hosts as string[] }
}

const LIMIT = { timeout: 60_000 }

test(
  'settings are frozen, change together, and stay as they were when a value is invalid',
  LIMIT,
  async (t) => {
    const db = await memoryNode(t, { plugins: { 'event-stream': true } })
    await db.put('settings/hosts', ['a'])
    const settings = await Settings.open(db, 'settings/', parse)
    t.after(() => settings.close())
    const first = settings.current
    assert.deepEqual(first, { uploads: 10, hosts: ['a'] })
    assert.throws(() => first.hosts.push('b'), TypeError)

    const told: string[] = []
    for (const type of ['change', 'invalid']) {
      settings.addEventListener(type, () => told.push(`${type} ${JSON.stringify(settings.current)}`))
    }
    await db.putMany([
      { key: 'settings/uploads', value: 20 },
      { key: 'settings/hosts', value: ['a', 'b'] },
    ])
    await db.put('settings/uploads', 'many')
    await db.put('settings/hosts', [])
    await until('the changes are reported', () => told.length === 3)
    assert.match(String(settings.problem), /uploads: found string/)
    await db.put('settings/unknown', 1)
    await db.delete('settings/uploads')
    await until('the changes are reported', () => told.length === 5)
    assert.equal(settings.problem, undefined)
    assert.deepEqual(told, [
      'change {"uploads":20,"hosts":["a","b"]}',
      'invalid {"uploads":20,"hosts":["a","b"]}',
      'invalid {"uploads":20,"hosts":["a","b"]}',
      'invalid {"uploads":20,"hosts":["a","b"]}',
      'change {"uploads":10,"hosts":[]}',
    ])
    assert.deepEqual(first, { uploads: 10, hosts: ['a'] })
  },
)

test(
  'an exception of a listener is not hidden, and the other listeners get this change and the next',
  LIMIT,
  async (t) => {
    const db = await memoryNode(t, { plugins: { 'event-stream': true } })
    const settings = await Settings.open(db, 'settings/', parse)
    t.after(() => settings.close())
    const surfaced: unknown[] = []
    const uploads: number[] = []
    process.setUncaughtExceptionCaptureCallback((error) => surfaced.push(error))
    t.after(() => process.setUncaughtExceptionCaptureCallback(null))
    settings.addEventListener('change', () => {
      throw new Error('a fault of the listener')
    })
    settings.addEventListener('change', () => uploads.push(settings.current.uploads))
    await db.put('settings/uploads', 1)
    await db.put('settings/uploads', 2)
    await until('both errors surface', () => surfaced.length === 2)
    assert.deepEqual(uploads, [1, 2])
  },
)

test('settings that are invalid from the start are refused', LIMIT, async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  await db.put('settings/uploads', 'many')
  await assert.rejects(Settings.open(db, 'settings/', parse), /uploads: found string, expected a number/)
})

test('settings follow a node that restarts, with its history and without', LIMIT, async (t) => {
  const node = await restarting(t)
  await node.db.put('settings/uploads', 5)
  const settings = await Settings.open(node.client, 'settings/', parse)
  t.after(() => settings.close())
  await node.restart((db) => db.put('settings/uploads', 6))
  await until('the setting is current', () => settings.current.uploads === 6)
  await node.restart((db) => db.delete('settings/uploads'), true)
  await until('the setting is current', () => settings.current.uploads === 10)
})
