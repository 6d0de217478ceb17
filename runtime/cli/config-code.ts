/**
 * Keeps the code of a config from disturbing a verb. Libraries that read or check environment variables may print, or exit
 * the process.
 */
import { withDeadline } from '../../core/base/time.ts'
import { systemPorts } from '../system/system-ports.ts'
import { CliError } from './failure.ts'

const LOAD_MS = 60_000

/**
 * Runs `load` while output goes to stderr, and `process.exit()` throws.
 *
 * @throws a `CliError` - `load` has not ended within a minute.
 */
export async function contained<R>(load: () => Promise<R>): Promise<R> {
  const { stdout, stderr } = process
  const [write, exit] = [stdout.write.bind(stdout), process.exit.bind(process)]
  stdout.write = stderr.write.bind(stderr)
  process.exit = (code) => {
    throw new Error(`it has called process.exit(${code ?? ''})`)
  }
  const late = (): never => {
    throw new CliError('USAGE', `the config was not loaded within ${LOAD_MS} ms`, 'check what it awaits')
  }
  try {
    return await withDeadline(systemPorts.clock, LOAD_MS, load(), late, { keepAlive: true })
  } finally {
    stdout.write = write
    process.exit = exit
  }
}

/** Sends what is logged from now on to stderr. Stdout is for the data of the verb, and the config may log at any time. */
export function logToStderr(): void {
  console.log = console.info = console.debug = console.error
}
