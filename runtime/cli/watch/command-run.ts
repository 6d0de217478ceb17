/**
 * One run of the command after `--`: started without a shell, with the batches on its stdin and the most used values
 * in its environment. The command does not have to read its stdin.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import type { Line } from './batches.ts'
import { CliError } from '../failure.ts'

/** Exit codes by the convention of shells. */
const NOT_EXECUTABLE = 126
const NOT_FOUND = 127
const BY_SIGNAL = 128

export class CommandRun {
  /** The exit code; 128 plus its number for a signal. Rejects when the command cannot be started. */
  readonly ended: Promise<number>
  readonly #child: ChildProcess

  /** @param environment variables that select the node, for a `concord` that the command calls. */
  constructor(
    [file = '', ...args]: readonly string[],
    lines: readonly Line[],
    environment: Readonly<Record<string, string>>,
  ) {
    const env = { ...process.env, ...environment, ...variablesOf(lines) }
    this.#child = spawn(file, args, { env, stdio: ['pipe', 'inherit', 'inherit'], windowsHide: true })
    const { stdin } = this.#child
    this.ended = new Promise((resolve, reject) => {
      this.#child.once('error', (error) => reject(cannotRun(file, error)))
      // Not `close`: a background process of the command may keep its stdin open.
      this.#child.once('exit', (code, signal) => {
        stdin!.destroy()
        resolve(code ?? codeOfSignal(signal!))
      })
    })
    // A command that exits without reading its stdin breaks the pipe.
    stdin!.on('error', () => undefined)
    stdin!.end(lines.map(({ json }) => `${json}\n`).join(''))
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }
}

export const codeOfSignal = (signal: NodeJS.Signals): number => BY_SIGNAL + constants.signals[signal]

/** Key and type are set only for a run with a single change. */
function variablesOf(lines: readonly Line[]): Record<string, string> {
  const changes = lines.flatMap(({ batch }) => batch.changes ?? [])
  const { key, type } = changes.length === 1 ? changes[0]! : {}
  return {
    CONCORD_WATCH_REVISION: String(lines.at(-1)!.batch.revision),
    CONCORD_WATCH_CHANGES: String(changes.length),
    // No variable can hold a NUL.
    CONCORD_WATCH_KEY: typeof key === 'string' && !key.includes('\0') ? key : '',
    CONCORD_WATCH_TYPE: typeof type === 'string' ? type : '',
  }
}

function cannotRun(file: string, { code, message }: NodeJS.ErrnoException): CliError {
  const why = code === 'ENOENT' ? 'program not found' : message
  const exitCode = code === 'ENOENT' ? NOT_FOUND : NOT_EXECUTABLE
  return new CliError('COMMAND_FAILED', `${file}: ${why}`, undefined, exitCode)
}
