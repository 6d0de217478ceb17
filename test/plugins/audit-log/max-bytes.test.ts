// Removal of the oldest files by size.

import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { verify } from '../../../plugins/audit-log/chain/verify.ts'
import type { Concord } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'
import { audited, reopened } from './log.ts'
import { puts, writerFor } from './written.ts'

const maxBytes = 65_536
const keys = (count: number): string[] => Array.from({ length: count }, (_, at) => `key ${at}`)
const write = (db: Concord, count: number): Promise<unknown> =>
  Promise.all(keys(count).map((key) => db.put(key, 1)))

function restoreFsAtEnd(t: TestContext): void {
  syncBuiltinESMExports()
  t.after(() => {
    t.mock.restoreAll()
    syncBuiltinESMExports()
  })
}

test('the log levels off below maxBytes, and verifies', async (t) => {
  const { db } = await audited(t, { maxBytes })
  for (const count of [500, 7, 7, 7, 100]) {
    await write(db, count)
    assert.equal((await db.audit.verify()).result, 'intact')
    const { bytes, lost } = await db.audit.stats()
    assert.ok(bytes > maxBytes / 2 && bytes <= maxBytes, `${bytes} bytes`)
    assert.equal(lost, 0)
  }
})

test('a file that is larger than a new maxBytes is removed, but not that of another program', async (t) => {
  const first = await audited(t)
  await write(first.db, 300)
  await first.db.close()
  const foreign = join(first.log, 'audit_2020-01-01.jsonl')
  fs.writeFileSync(foreign, 'of another program\n')
  const { db } = await reopened(t, first.dir, { maxBytes })
  assert.notDeepEqual(await db.audit.query({ operation: 'audit.removed' }).toArray(), [])
  assert.ok((await db.audit.stats()).bytes <= maxBytes)
  assert.ok(fs.existsSync(foreign))
  fs.unlinkSync(foreign)
  assert.equal((await db.audit.verify()).result, 'intact')
})

test('the log verifies if a removal ends between two files', async (t) => {
  const dir = await temporary(t)
  const writer = writerFor(dir, { maxBytes })
  t.mock.method(fs, 'unlinkSync').mock.mockImplementationOnce(() => {
    throw new Error('interrupted')
  }, 2)
  restoreFsAtEnd(t)
  assert.throws(() => writer.append(puts(keys(400))), /interrupted/)
  writer.close()
  const { result, entries, head } = await verify(dir, [])
  assert.equal(result, 'intact')
  assert.ok(entries < head.seq)
})

test('files that are removed during a verification are not reported as missing', async (t) => {
  const dir = await temporary(t)
  const writer = writerFor(dir, { maxBytes })
  writer.append(puts(keys(200)))
  const { open } = fs.promises
  t.mock.method(fs.promises, 'open').mock.mockImplementationOnce((...given) => {
    writer.append(puts(keys(80)))
    return open(...given)
  }, 1)
  restoreFsAtEnd(t)
  const { problems, head } = await verify(dir, [])
  writer.close()
  assert.deepEqual(problems, [])
  assert.ok(head.seq > 280)
})
