/**
 * Runs the user's program for the subcommands of `concord` that take one after `--`, such as `concord watch`. In this
 * file, "the command" is that program with its arguments.
 *
 * A `CommandRun` starts the command once, and reports its end as a shell would: with the command's own exit code, or
 * with 128 plus the number of the signal that ended it. For example, SIGTERM gives 143. No shell interprets the
 * arguments. The command writes directly to this process's stdout and stderr.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import { CliError } from '../failure.ts'
import { guarded } from './guarded.ts'
import { type Launch, killTree, launchOf } from './windows-command.ts'

const IS_WINDOWS = process.platform === 'win32'

/** The signals that `concord` passes on to the command when it receives them. */
export const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/** Exit codes by the convention of shells. */
const NOT_EXECUTABLE = 126
const NOT_FOUND = 127
const BY_SIGNAL = 128

export interface CommandRunOptions {
  /** Added to the environment of this process. A variable that is undefined is removed. */
  readonly env: Readonly<NodeJS.ProcessEnv>
  /** The command's stdin, which it does not have to read. Default: the stdin of this process. */
  readonly input?: string | undefined
  /**
   * Whether the command is started so that it can be ended together with its descendants. On Unix, it then leads a new
   * session and process group. Windows has no such groups, so there it runs under a small program (windows-guard.ts)
   * that ends the command and its descendants if `concord` dies. Default false.
   */
  readonly isGroup?: boolean | undefined
}

export class CommandRun {
  /** Resolves with the exit code, or with 128 plus the signal's number. Rejects if the command cannot be started. */
  readonly ended: Promise<number>
  readonly #child: ChildProcess

  /** @throws `COMMAND_FAILED` - it is known at once that the command cannot be started. */
  constructor(command: readonly string[], options: CommandRunOptions) {
    const [file = ''] = command
    const { input } = options
    try {
      this.#child = start(command, options)
    } catch (error) {
      throw cannotRun(file, error as NodeJS.ErrnoException)
    }
    const { stdin } = this.#child
    this.ended = new Promise((resolve, reject) => {
      this.#child.once('error', (error) => reject(cannotRun(file, error)))
      // The run ends when the command itself exits. A background process that the command has started may still hold
      // the other end of the stdin pipe, so close our end instead of waiting for that process to read it.
      this.#child.once('exit', (code, signal) => {
        stdin?.destroy()
        resolve(code ?? codeOfSignal(signal!))
      })
    })
    // Ignore errors of the pipe, which breaks if the command exits without reading its stdin.
    stdin?.on('error', () => undefined)
    stdin?.end(input)
  }

  /** Undefined if the command could not be started. */
  get pid(): number | undefined {
    return this.#child.pid
  }

  /** Sends a signal to the command. On Windows, every signal ends the command and its descendants at once. */
  kill(signal: NodeJS.Signals): void {
    const { pid, exitCode } = this.#child
    if (!IS_WINDOWS) this.#child.kill(signal)
    else if (pid !== undefined && exitCode === null) killTree(pid)
  }
}

function start(command: readonly string[], { env, input, isGroup = false }: CommandRunOptions): ChildProcess {
  const all = { ...process.env, ...env }
  // A `Launch` is the file and arguments to spawn. On Windows, `launchOf` finds the program, and runs a batch file
  // through cmd.exe with escaped arguments. `guarded` wraps the result in a launch of the guard program.
  const plain: Launch = IS_WINDOWS ? launchOf(command, all) : { file: command[0]!, args: command.slice(1) }
  const { file, args, ...options } = IS_WINDOWS && isGroup ? guarded(plain) : { ...plain, env: {} }
  return spawn(file, args, {
    ...options,
    env: { ...all, ...options.env },
    stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
    detached: isGroup && !IS_WINDOWS,
    windowsHide: true,
  })
}

export const codeOfSignal = (signal: NodeJS.Signals): number => BY_SIGNAL + constants.signals[signal]

/** @throws `USAGE` - no program follows `--`. */
export function checkCommand([file = '']: readonly string[]): void {
  if (file === '') throw new CliError('USAGE', '--: found nothing after it, expected a command')
}

function cannotRun(file: string, { code, message }: NodeJS.ErrnoException): CliError {
  const reason = code === 'ENOENT' ? 'program not found' : message
  const exitCode = code === 'ENOENT' ? NOT_FOUND : NOT_EXECUTABLE
  return new CliError('COMMAND_FAILED', `${file}: ${reason}`, undefined, exitCode)
}
