/**
 * A process that ends, by itself or by `process.exit`, while its audit log waits for a disk that does not
 * respond.
 */
import { open } from '../../../runtime/index.ts'

const [dir = '', log = '', how = ''] = process.argv.slice(2)
const db = await open({
  storage: { dir },
  log: { level: 'silent' },
  plugins: { 'audit-log': { dir: log, deadlineMs: 200 } },
})
await db.close()
process.exitCode = 3
if (how === 'exit') process.exit()
