/**
 * The CPU time of a process that opens a store in memory, writes a key and closes it, beside that of an empty process.
 * Most of it is spent on loading modules, so this suite uses `dist/`, as an application does.
 */
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { type Case, expect, interleave } from '../measure.ts'
import { compare, cpuTime } from '../ratios.ts'
import type { Suite } from '../suite.ts'

/** Resolved like an import, which compare/side.ts redirects to another build. */
const ROOT = fileURLToPath(new URL('../../', import.meta.resolve('../../dist/runtime/index.js')))
export const OPENING = `
const { open } = await import('concord-kv')
const db = await open({ storage: 'memory', log: { level: 'silent' } })
await db.put('key', 1)
await db.close()`
const REPORTING = `
const { user, system } = process.cpuUsage()
console.log(String(user + system))`
/** Concord does not set a compile cache. */
const OPTIONS = { cwd: ROOT, env: { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' } }

export const startSuite: Suite = async ({ plan }, say) => {
  say('building')
  execFileSync(process.execPath, ['scripts/build.ts'], { cwd: ROOT })
  const opening = caseOf('a process with open(), a put and close()', OPENING)
  const empty = caseOf('an empty process', '')
  const measured = await interleave([opening, empty], plan)
  return { measured, ratios: compare(measured, [cpuTime('open() / an empty process', opening.id, empty.id)]) }
}

export function caseOf(id: string, code: string): Case {
  let usedMicros = 0
  return {
    id,
    callers: 1,
    conditions: { durable: 'memory', valueBytes: 8 },
    // Only the cache of files gets warm.
    warmCalls: 2,
    cpuMicros: () => usedMicros,
    caller(work) {
      while (work.next() !== -1) {
        const output = execFileSync(
          process.execPath,
          ['--input-type=module', '-e', code + REPORTING],
          OPTIONS,
        ).toString()
        expect(Number(output) > 0, id, output)
        usedMicros += Number(output)
      }
    },
  }
}
