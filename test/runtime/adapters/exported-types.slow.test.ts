/** An application that emits declarations needs a name for the type of each adapter that it exports. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { temporary } from '../../support/node.ts'

const root = join(import.meta.dirname, '../../..')
const CALLS = [
  ['better-auth', 'secondaryStorage(db)'],
  ['express-rate-limit', 'rateLimitStore(db)'],
  ['express-session', 'sessionStore(session, db)'],
  ['fastify-rate-limit', 'rateLimitStore(db)'],
  ['fastify-session', 'sessionStore(db)'],
  ['keyv', 'keyvStore(db)'],
  ['keyv', 'keyv5Store(db)'],
  ['next', 'cacheHandler(() => db)'],
  ['openfeature', 'flagProvider(db)'],
  ['rate-limiter-flexible', 'rateLimiter(flexible, db, { points: 1, duration: 1 })'],
  ['socket.io', 'createAdapter(db)'],
  ['socket.io', 'createEmitter(db)'],
  ['unstorage', 'storageDriver(db)'],
  ['unstorage', 'default({ open: true })'],
] as const

test('a module can export every adapter', async (t) => {
  const dir = await temporary(t)
  await mkdir(join(dir, 'node_modules'))
  await symlink(root, join(dir, 'node_modules/concord-kv'), 'junction')
  for (const name of ['@types', 'rate-limiter-flexible'])
    await symlink(join(root, 'node_modules', name), join(dir, 'node_modules', name), 'junction')
  const lines = [
    `import session from 'express-session'`,
    `import flexible from 'rate-limiter-flexible'`,
    `declare const db: import('concord-kv').Store`,
    ...CALLS.flatMap(([name, call], at) => [
      `import * as module${at} from 'concord-kv/adapters/${name}'`,
      `export const adapter${at} = module${at}.${call}`,
    ]),
  ]
  await writeFile(join(dir, 'adapters.mts'), lines.join('\n'))
  const flags = '--strict --declaration --skipLibCheck --module nodenext --types node adapters.mts'.split(' ')
  const tsc = join(root, 'node_modules/typescript/bin/tsc')
  const { status, stdout, stderr } = spawnSync(process.execPath, [tsc, ...flags], {
    cwd: dir,
    encoding: 'utf8',
  })
  assert.equal(status, 0, stdout + stderr)
})
