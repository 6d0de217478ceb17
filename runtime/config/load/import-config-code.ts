/**
 * Keeps a config that waits for itself from hanging in silence. Suppose that `store.js` has
 * `export const db = await open()`, and that the config imports it, perhaps through a plugin. The config then waits for
 * `open()`, and `open()` waits for the config. How Concord notices this depends on which file is loaded first:
 * - A command loads the config first. `open()` is then called during that import and asks for the same file, so this
 *   module throws at once.
 * - An application loads `store.js` first. The import of the config then hangs, and Node.js does not tell why. This
 *   module throws when the process has nothing else to do. If the process stays busy, it can only warn.
 */
import { fileURLToPath } from 'node:url'
import { withDeadline } from '../../../core/base/time.ts'
import { ConcordError } from '../../../core/errors.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { importByUrl } from './import-by-url.ts'
import { pendingImports } from './pending-imports.ts'

const WARN_AFTER_MS = 10_000

const ADVICE = 'Import what the config and its plugins need from a module that does not open the store'

/**
 * Imports a config script, or a plugin that its `use` names.
 *
 * @throws `CONFIG_NOT_LOADED` - the import can never end. Also whatever the module throws.
 */
export async function importConfigCode(url: string): Promise<Record<string, unknown>> {
  const file = url.startsWith('file:') ? fileURLToPath(url) : url
  if (pendingImports.getStore()?.has(url)) {
    throw notLoaded(
      file,
      `imports a module that calls open() or connect(), which needs the config${caller()}`,
    )
  }
  const urls = new Set(pendingImports.getStore()).add(url)
  const { promise, resolve, reject } = Promise.withResolvers<Record<string, unknown> | undefined>()
  const onIdle = (): void => resolve(undefined)
  const warn = (): void =>
    process.emitWarning(
      `still waiting for ${file} to load. It never will if it imports a module that awaits open(). ${ADVICE}`,
      'ConcordWarning',
    )
  process.once('beforeExit', onIdle)
  pendingImports.run(urls, importByUrl, url).then(resolve, reject)
  // The import itself reports its failure.
  withDeadline(systemPorts.clock, WARN_AFTER_MS, promise, warn, { keepAlive: false }).catch(() => undefined)
  try {
    const module = await promise
    if (module !== undefined) return module
    throw notLoaded(file, `awaits something that never ends, perhaps a module that awaits open()${caller()}`)
  } finally {
    process.off('beforeExit', onIdle)
    // A callback that the module has scheduled keeps this set, and may well call `open()` later.
    urls.clear()
  }
}

/** Names the module whose top-level `await` has led here, if the stack reaches that far. */
function caller(): string {
  const place = /^ {4}at async (file:\S+)$/m.exec(new Error().stack ?? '')?.[1]
  return place === undefined ? '' : ` (${place})`
}

function notLoaded(file: string, problem: string): ConcordError {
  const reason = `${problem}. ${ADVICE}`
  return new ConcordError('CONFIG_NOT_LOADED', `${file}: ${reason}`, { details: { file, reason } })
}
