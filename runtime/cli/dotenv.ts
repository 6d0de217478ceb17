/** The command line reads no `.env` file, and says so where a user would expect it to. */
import { readFile, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { parseEnv } from 'node:util'
import { inShell } from '../../core/base/hints.ts'
import { decodeText } from '../../core/base/text.ts'

const MAX_BYTES = 1024 * 1024

/**
 * A warning that names the `CONCORD_*` variables which the `.env` of the working directory sets and the environment
 * lacks, without their values. Undefined if there are none.
 */
export async function ignoredDotenv(): Promise<string | undefined> {
  const names = Object.entries(await variablesIn('.env'))
    .filter(([name, value]) => /^CONCORD_\w+$/.test(name) && value !== '' && !(name in process.env))
    .map(([name]) => name)
  if (names.length === 0) return undefined
  const remedy =
    process.platform === 'win32'
      ? `Set them first, or put this in place of npx concord-kv: node --env-file=.env ${inShell(process.argv[1]!)}`
      : 'Export them first: set -a; . ./.env; set +a'
  return `${resolve('.env')} is not read, so these have no effect: ${names.join(', ')}. ${remedy}`
}

async function variablesIn(file: string): Promise<NodeJS.Dict<string>> {
  try {
    // Python keeps a directory under this name, and some password managers a pipe, whose read would block.
    const found = await stat(file)
    return found.isFile() && found.size <= MAX_BYTES ? parseEnv(decodeText(await readFile(file))) : {}
  } catch {
    // A file that is missing or unreadable must not fail a command that does not use it.
    return {}
  }
}
