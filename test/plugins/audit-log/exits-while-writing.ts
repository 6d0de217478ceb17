/** A process that exits while the audit log of its node without a disk is being written. */
import { open } from '../../../runtime/index.ts'

// Small files: the more of them are created, the more surely one is created while the directory is removed.
const db = await open({
  storage: 'memory',
  log: { level: 'silent' },
  plugins: { 'audit-log': { rotateBytes: 65_536 } },
})
let left = 50_000
const caller = async (): Promise<void> => {
  while (left-- > 0) await db.put(`key ${left % 1000}`, left)
}
await Promise.all(Array.from({ length: 256 }, caller))
process.exit(3)
