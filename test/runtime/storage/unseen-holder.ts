// Runs a node in the directory of the first argument as a process behind a bind mount does: other processes see its files,
// but no lock and no socket. Start it with --no-experimental-sqlite. Writes each key that arrives on stdin.
import { createInterface } from 'node:readline'

Object.defineProperty(process, 'platform', { value: 'darwin' })
const { open } = await import('../../../runtime/index.ts')
const codeOf = (error: { code: string }) => error.code
try {
  const db = await open({ storage: { dir: process.argv[2]! }, timeoutMs: 60_000, log: { level: 'silent' } })
  console.log('open')
  for await (const key of createInterface(process.stdin))
    console.log(await db.put(key, 1).then(() => 'written', codeOf))
} catch (error) {
  console.log(codeOf(error as { code: string }))
}
