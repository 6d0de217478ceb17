/** A process that restores the newest backup of a data directory, and is killed by SIGKILL in the middle: before the switch or in it. */
import { setImmediate } from 'node:timers/promises'
import { open } from '../../../runtime/index.ts'

const [dir = '', moment] = process.argv.slice(2)
const db = await open({ storage: { dir }, log: { level: 'silent' }, plugins: { backup: true } })
const [newest] = await db.backup.list()
const before = await db.status()
db.backup.restore({ name: newest!.name }).then(
  () => process.exit(1),
  () => process.exit(2),
)
for (;;) {
  const { lastIndex, commitIndex, appliedIndex } = await db.status()
  // All other entries are applied in the turn in which they are committed.
  const isSwitching = appliedIndex < commitIndex
  if (moment === 'switch' ? isSwitching : lastIndex > before.lastIndex + 2)
    process.kill(process.pid, 'SIGKILL')
  await setImmediate()
}
