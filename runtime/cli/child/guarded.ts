/** How to start a command under windows-guard.ts. */
import { extname } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Launch, throughCmd } from './windows-command.ts'
import type { Guarded } from './windows-guard.ts'

const GUARD = new URL(`windows-guard${extname(import.meta.url)}`, import.meta.url)

/** The command is in a variable, which cmd.exe passes on unread. */
export function guarded(launch: Launch): Launch & { readonly env: NodeJS.ProcessEnv } {
  const command: Guarded = { ...launch, concordPid: process.pid, cwd: process.cwd() }
  const env = { CONCORD_GUARDED: JSON.stringify(command) }
  return { ...throughCmd([process.execPath, fileURLToPath(GUARD)]), env }
}
