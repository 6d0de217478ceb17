// Runs a node in the directory of the first argument as a process behind a bind mount does: other processes see its files,
// but no lock and no socket. Start it with --no-experimental-sqlite. Writes each key that arrives on stdin.
// From the key `no descriptors` on, it cannot open the file `lock`.
import fs from 'node:fs'
import { createInterface } from 'node:readline'

Object.defineProperty(process, 'platform', { value: 'darwin' })
let hasDescriptors = true
const openFile = fs.open as (...call: unknown[]) => void
Object.assign(fs, {
  open(path: string, ...rest: unknown[]) {
    if (hasDescriptors || !path.endsWith('lock')) return openFile(path, ...rest)
    const done = rest.at(-1) as (error: Error) => void
    done(Object.assign(new Error('too many open files'), { code: 'EMFILE' }))
  },
})
const { open } = await import('../../../runtime/index.ts')
const codeOf = (error: { code: string }) => error.code
try {
  const db = await open({ storage: { dir: process.argv[2]! }, log: { level: 'silent' } })
  console.log('open')
  for await (const key of createInterface(process.stdin)) {
    if (key === 'no descriptors') hasDescriptors = false
    console.log(await db.put(key, 1).then(() => 'written', codeOf))
  }
} catch (error) {
  console.log(codeOf(error as { code: string }))
}
