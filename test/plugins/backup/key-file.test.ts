// The key that a key file gives must never change, because backups are encrypted with it.

import assert from 'node:assert/strict'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { withKey } from '../../../plugins/backup/format/keyring.ts'
import { temporary } from '../../support/node.ts'

const KEY = 'a key for the bäckups'
/** Valid UTF-8 that begins like UTF-16 without a byte order mark. */
const UNMARKED = Buffer.from(`a\0${KEY}`)

const FILES: readonly (readonly [string, Buffer, string])[] = [
  ['UTF-8', Buffer.from(`${KEY}\n`), KEY],
  ['UTF-8 with a byte order mark', Buffer.from(`\ufeff${KEY}\r\n`), KEY],
  ['UTF-16', Buffer.from(`\ufeff${KEY}\r\n`, 'utf16le'), KEY],
  ['big-endian UTF-16', Buffer.from(`\ufeff${KEY}`, 'utf16le').swap16(), KEY],
  ['Latin-1', Buffer.from(KEY, 'latin1'), KEY],
  ['binary data that is valid UTF-8', UNMARKED, UNMARKED.toString('latin1')],
]

for (const [name, bytes, expected] of FILES) {
  test(`a key file in ${name} gives the same key as ever`, async (t) => {
    const keyFile = join(await temporary(t), 'key')
    await writeFile(keyFile, bytes, { mode: 0o600 })
    const { key } = await withKey({ keyFile, oldKeys: [] } as never, { warn: () => undefined })
    assert.equal(key, expected)
  })
}
