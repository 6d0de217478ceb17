/** An application with `auth`, autopilot and a config in code, and an operator who has only the messages of its nodes. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import type { BackupOptions } from '../../../plugins/backup/options.ts'
import type { Concord } from '../../../runtime/index.ts'
import type { Run } from '../../support/cli/command.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

export const TOKEN = `sk_concord_${'a1b2'.repeat(10)}`
export const AS_ADMIN = { CONCORD_TOKEN: TOKEN }
export const AUTH = { embedded: 'trusted', bootstrapToken: TOKEN } as const

/** Resolves with the whole message. */
export const messageOf = (db: Concord, part: RegExp): Promise<string> =>
  until(`it waits for ${part}`, async () => {
    const text = (await db.status()).waitsFor ?? ''
    return part.test(text) && text
  })

/** The first group of `pattern`, which the message must have. */
export function printed(message: string, pattern: RegExp): string {
  assert.match(message, pattern)
  return pattern.exec(message)![1]!
}

export const commandIn = (message: string): string[] =>
  printed(message, /[`"]npx --no-install concord-kv ([^`"]+)[`"]/).split(' ')

/** The option that the message names for a config in code. */
export const optionIn = (message: string): BackupOptions => ({
  atFounding: printed(message, /plugins\.backup\.atFounding: '(\w+)'/) as 'empty',
})

export async function orderAt(db: Concord): Promise<unknown> {
  await db.ready({ timeoutMs: 60_000 })
  return db.get('order')
}

export type Application = Awaited<ReturnType<typeof applicationOf>>

/** The instance `a` runs, and has made a backup in which the order is open. */
export async function applicationOf(t: TestContext, run: Run, names: readonly string[] = ['a']) {
  const dir = join(await temporary(t), 'backups')
  const cluster = await localCluster(t, names, { shutdownMs: 10_000 })
  const start = (backup: BackupOptions = {}, name = 'a'): Promise<Concord> =>
    cluster.start(name, {
      plugins: {
        autopilot: { promoteAfterMs: 0 },
        auth: AUTH,
        prometheus: { listen: false },
        backup: { dir, ...backup },
      },
    })
  const write = async (db: Concord, order: string): Promise<string> => {
    await orderAt(db)
    await db.put('order', order)
    return (await db.status()).clusterId
  }
  const concord = (words: readonly string[], env = {}): ReturnType<Run> =>
    run([...words, '--data', 'a'], { cwd: cluster.dir, env })
  const putBack = (disk: string): void => {
    cluster.wipe('a')
    cluster.copy(disk, 'a')
  }
  const empty = async (db: Concord): Promise<void> => {
    await db.close()
    cluster.wipe('a')
  }
  const remove = (isGone: (name: string) => boolean): void => {
    for (const name of readdirSync(dir).filter(isGone)) rmSync(join(dir, name))
  }
  /** Leaves the files that a kill would leave, and a copy of the data directory as `killed`. */
  const kill = async (...nodes: Concord[]): Promise<void> => {
    cluster.copy('a', 'killed')
    const kept = readdirSync(dir)
    await Promise.all(nodes.map((db) => db.close()))
    remove((name) => !kept.includes(name))
    putBack('killed')
  }
  const all = await Promise.all(names.map((name) => start({}, name)))
  const first = all[0]!
  const firstId = await write(first, 'open')
  const backup = (await first.backup.create()).name
  return {
    dir,
    cluster,
    all,
    first,
    firstId,
    backup,
    start,
    write,
    concord,
    putBack,
    empty,
    remove,
    kill,
    async follow(words: readonly string[], env = {}): Promise<void> {
      const { code, stderr } = await concord([...words, '--yes'], env)
      assert.equal(code, 0, stderr)
    },
    /** Leaves no disk, and the backups of two clusters: paid in the first, cancelled in the second, whose id it returns. */
    async forkBackups(): Promise<string> {
      const copy = `${dir}-copy`
      cpSync(dir, copy, { recursive: true })
      await write(first, 'paid')
      await empty(first)
      const second = await start({ dir: copy })
      const id = await write(second, 'cancelled')
      await empty(second)
      cpSync(copy, dir, { recursive: true, force: false })
      return id
    },
    /** The same, but only the disk of the first cluster has its write. */
    async forkDisk(): Promise<string> {
      await write(first, 'paid')
      await kill(first)
      cluster.wipe('a')
      const second = await start()
      const id = await write(second, 'cancelled')
      await second.close()
      putBack('killed')
      return id
    },
  }
}
