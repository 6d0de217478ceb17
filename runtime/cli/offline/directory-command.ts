/** What the commands on the data directory of a stopped node have in common. */
import { stat } from 'node:fs/promises'
import { ConcordError } from '../../../core/errors.ts'
import { cannotOpen } from '../../storage/file/errors.ts'
import { lockDirectory } from '../../storage/file/lock/lock.ts'
import type { Cli } from '../cli.ts'
import { dataDirectory } from '../connection.ts'
import { CliError, COMMAND, EXIT, nodeExitCodeOf, sentenceOf } from '../failure.ts'

/**
 * Runs `work` while no node can start on the directory. Returns its exit code, or reports the error and returns that of the
 * error.
 *
 * @param dirArgument the directory; undefined: that of the selected node.
 */
export async function onDirectory(
  cli: Cli,
  verb: string,
  dirArgument: string | undefined,
  work: (dir: string) => Promise<number>,
): Promise<number> {
  let dir = dirArgument
  try {
    dir ??= await dataDirectory(cli)
    await requireDirectory(dir, verb)
    const lock = await lockDirectory(dir)
    try {
      return await work(dir)
    } finally {
      await lock.release()
    }
  } catch (error) {
    const failure = error instanceof CliError ? error : await storageError(error, dir)
    process.stderr.write(`${sentenceOf(failure, { verb, dir })}\n`)
    return failure instanceof CliError ? EXIT.usage : nodeExitCodeOf(failure)
  }
}

async function requireDirectory(dir: string, verb: string): Promise<void> {
  const stats = await stat(dir).catch(() => undefined)
  if (stats?.isDirectory() !== true) {
    throw new CliError(
      'USAGE',
      `${dir} is not a directory`,
      `${COMMAND} ${verb}, for the directory that the config names`,
    )
  }
}

/** Errors of the operating system are reported as storage errors. */
export async function storageError(error: unknown, dir = ''): Promise<ConcordError> {
  return ConcordError.is(error) ? error : cannotOpen(dir, error)
}
