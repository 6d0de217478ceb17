/** The config and the calls with which `plugins/` was written. README.md describes how. */
import type { Concord, Config } from '../../runtime/index.ts'

export const PLUGINS = {
  'audit-log': { key: 'the key of the golden audit log' },
  auth: { embedded: 'trusted' },
  backup: { key: 'the passphrase of the golden backup' },
  compression: true,
  'event-stream': true,
  query: true,
} satisfies Config['plugins']

export const LONG_TEXT = 'a line that compresses well\n'.repeat(200)

/** Up to the backup and the snapshot. */
export async function writeFirstPart(db: Concord): Promise<void> {
  await db.indexes.create({ name: 'email', prefix: 'user/', path: 'email', unique: true })
  await db.indexes.create({ name: 'roles', prefix: 'user/', path: 'roles', multi: true })
  await db.put('user/1', { email: 'ada@example.com', roles: ['admin'] })
  await db.put('user/2', { email: 'grace@example.com', roles: ['admin', 'oncall'] })
  await db.put('buffer', { file: Buffer.from('in the snapshot'), bytes: new Uint8Array([1, 2]) })
  await db.put('compressed/snapshot', LONG_TEXT)
}

/** Only in the log. */
export async function writeSecondPart(db: Concord): Promise<void> {
  await db.put('user/3', { email: 'edsger@example.com', roles: ['oncall'] })
  await db.put('buffer', Buffer.from('in the log'))
  await db.put('compressed/log', { text: LONG_TEXT })
  await db.delete('user/2')
}
