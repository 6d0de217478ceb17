/** `concord lock NAME -- command`. */
import { hostname } from 'node:os'
import { ConcordError, type PluginCommand } from '../../../engine/plugin.ts'
import { DEFAULT_TTL } from '../input.ts'
import { commandSections } from './input.ts'
import type { HeldLock } from './types.ts'

/** The lock's signal aborts a tenth of the TTL before the lock can pass on. The command gets half of that to exit. */
const GRACE_SHARE = 0.05
const MAX_GRACE_MS = 5000

interface Flags {
  readonly ttl?: number
  readonly wait?: number
  readonly try?: boolean
  readonly permits?: number
}

export const lockVerb: PluginCommand = {
  name: 'lock',
  summary:
    "Run a command while holding a lock. Exits with the command's exit code, with 75 if others hold the lock, or with 76 if the lock was lost.",
  arguments: [{ name: 'NAME', summary: 'the name of the lock' }],
  options: {
    ttl: {
      type: 'duration',
      summary: `how long the lock outlives its last renewal (default ${DEFAULT_TTL}s)`,
    },
    wait: { type: 'duration', summary: 'how long to wait for other holders (default: without a limit)' },
    try: { type: 'boolean', summary: 'do not wait for other holders' },
    permits: { type: 'number', summary: 'how many callers may hold the lock at once (default 1)' },
  },
  permission: 'store',
  takesCommand: true,

  run() {
    throw new ConcordError(
      'UNSUPPORTED',
      '"lock" runs in the command line; update that to the version of the node',
    )
  },

  async runStandalone(call) {
    const { ttl = DEFAULT_TTL, wait, try: isOnce = false, permits } = call.options as Flags
    if (isOnce && wait !== undefined) {
      throw new ConcordError('INVALID_OPTION', '--try and --wait: expected one of them')
    }
    const waitMs = isOnce ? 0 : wait && Math.ceil(wait * 1000)
    const value = { host: hostname(), pid: process.pid }
    const { store } = await call.connect()
    const options = { ttl, waitMs, permits, value, signal: call.signal }
    const runCommand = ({ name, token, guard, signal }: HeldLock): Promise<unknown> =>
      call.runCommand({
        env: {
          CONCORD_LOCK_NAME: name,
          CONCORD_LOCK_TOKEN: String(token),
          CONCORD_LOCK_GUARD: `${guard.createRevision}:${guard.key}`,
        },
        signal,
        graceMs: Math.min(GRACE_SHARE * ttl * 1000, MAX_GRACE_MS),
      })
    commandSections.add(runCommand)
    await store.lock(call.arguments['NAME'] as string, options, runCommand)
  },
}
