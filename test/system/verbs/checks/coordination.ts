/** The verbs for locks and schedules. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import type { Concord } from '../../../../runtime/index.ts'
import { bin } from '../../../support/cli/command.ts'
import { until } from '../../../support/until.ts'
import { family } from '../check.ts'
import { COUNT, USERS, inBatches } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const { checks, withNode, withoutNode } = family({ coordination: true })
export { checks }

withNode('lock', 'waits for the lock, runs its command to the end, and releases it', async (project) => {
  const db = await project.node()
  const held = await db.lock('purge')
  const { ended } = await project.start(
    'purge',
    '--',
    process.execPath,
    bin,
    'del',
    '--prefix',
    'user/1',
    '--yes',
  )
  await until('the command waits', async () => (await db.locks.list())[0]!.waiting === 1)
  assert.ok(await db.get('user/10000'))
  await held.release()
  assert.equal((await ended).code, 0)
  assert.deepEqual(await db.locks.list(), [])
  project.expected = USERS.slice(0, COUNT / 2)
})

withoutNode('lock', 'does not run its command', async (project) => {
  await project.exitsWith(5, 'purge', '--', process.execPath, '-e', 'fs.writeFileSync("ran", "")')
  assert.ok(!existsSync(project.path('ran')))
})

withNode('locks list', 'lists the held locks', async (project) => {
  const db = await project.node()
  const names = USERS.slice(0, 50).map(({ key }) => key)
  const held = await Promise.all(names.map((name) => db.lock(name)))
  const locks: Printed[] = await project.json()
  assert.deepEqual(
    locks.map(({ name }) => name),
    names,
  )
  await Promise.all(held.map((lock) => lock.release()))
})

/** Schedules the job `purge`, which deletes all users, for a time that is months away. */
function schedulePurge(db: Concord): ReturnType<Concord['schedule']> {
  const month = ((new Date().getUTCMonth() + 6) % 12) + 1
  return db.schedule('purge', `0 0 1 ${month} *`, () =>
    inBatches(USERS, (batch) => db.deleteMany(batch.map(({ key }) => key))),
  )
}

/** Adds a check during which `purge` is scheduled. Its record is a key, so it is removed before the keys are compared. */
function withSchedule(
  verb: string,
  effect: string,
  body: (project: Project, db: Concord) => Promise<void>,
): void {
  withNode(verb, effect, async (project) => {
    const db = await project.node()
    const schedule = await schedulePurge(db)
    await body(project, db)
    await schedule.close({ interrupt: true })
    await db.schedules.remove({ name: 'purge' })
  })
}

withSchedule('schedules list', 'lists the schedules', async (project) => {
  assert.partialDeepStrictEqual(await project.json(), [{ name: 'purge', last: null }])
})

withSchedule('schedules run', 'waits until the job has finished', async (project, db) => {
  await project.run('purge', '--wait')
  assert.equal((await db.schedules.list())[0]!.counts.ok, 1)
  project.expected = []
})

withSchedule('schedules pause', 'pauses a schedule', async (project, db) => {
  await project.run('purge')
  assert.equal((await db.schedules.list())[0]!.isPaused, true)
})

withSchedule('schedules resume', 'ends the pause', async (project, db) => {
  await db.schedules.pause({ name: 'purge' })
  await project.run('purge')
  assert.equal((await db.schedules.list())[0]!.isPaused, false)
})

withNode('schedules remove', 'removes the record', async (project) => {
  const db = await project.node()
  await (await schedulePurge(db)).close()
  assert.equal((await db.schedules.list()).length, 1)
  await project.run('purge', '--yes')
  assert.deepEqual(await db.schedules.list(), [])
})
