/** One run of the command after `--`. It is started without a shell, and writes to this process's stdout and stderr. */
import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import { CliError } from '../failure.ts'

/** The signals that a verb forwards to its command. */
export const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/** Exit codes by the convention of shells. */
const NOT_EXECUTABLE = 126
const NOT_FOUND = 127
const BY_SIGNAL = 128

export interface CommandRunOptions {
  /** Added to the environment of this process. */
  readonly env: Readonly<Record<string, string>>
  /** The command's stdin, which it does not have to read. Default: the stdin of this process. */
  readonly input?: string | undefined
  /** The command leads a new session and process group. Default false. */
  readonly detached?: boolean | undefined
}

export class CommandRun {
  /** The exit code; 128 plus its number for a signal. Rejects when the command cannot be started. */
  readonly ended: Promise<number>
  readonly #child: ChildProcess

  constructor([file = '', ...args]: readonly string[], { env, input, detached = false }: CommandRunOptions) {
    this.#child = spawn(file, args, {
      env: { ...process.env, ...env },
      stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
      detached,
      windowsHide: true,
    })
    const { stdin } = this.#child
    this.ended = new Promise((resolve, reject) => {
      this.#child.once('error', (error) => reject(cannotRun(file, error)))
      // Not `close`: a background process of the command may keep its stdin open.
      this.#child.once('exit', (code, signal) => {
        stdin?.destroy()
        resolve(code ?? codeOfSignal(signal!))
      })
    })
    // A command that exits without reading its stdin breaks the pipe.
    stdin?.on('error', () => undefined)
    stdin?.end(input)
  }

  /** Undefined if the command could not be started. */
  get pid(): number | undefined {
    return this.#child.pid
  }

  kill(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }
}

export const codeOfSignal = (signal: NodeJS.Signals): number => BY_SIGNAL + constants.signals[signal]

/** @throws `USAGE` - no program follows `--`. */
export function checkCommand([file = '']: readonly string[]): void {
  if (file === '') throw new CliError('USAGE', '--: found nothing after it, expected a command')
}

function cannotRun(file: string, { code, message }: NodeJS.ErrnoException): CliError {
  const why = code === 'ENOENT' ? 'program not found' : message
  const exitCode = code === 'ENOENT' ? NOT_FOUND : NOT_EXECUTABLE
  return new CliError('COMMAND_FAILED', `${file}: ${why}`, undefined, exitCode)
}
