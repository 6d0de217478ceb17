/** The command after `--` of a verb with `takesCommand`, and the signals that this process gets while the verb runs. */
import type { StandaloneCommandCall } from '../../../engine/plugin.ts'
import type { Cli } from '../cli.ts'
import { CliError } from '../failure.ts'
import { FORWARDED_SIGNALS, checkCommand, codeOfSignal } from './command-run.ts'
import { ProcessGroup } from './process-group.ts'

const GRACE_MS = 5000

type RunOptions = Parameters<StandaloneCommandCall['runCommand']>[0]

export class VerbCommand {
  /** Of the last run, or of the signal that came before the first one. */
  exitCode = 0
  /** A signal came before the command was started. */
  isInterrupted = false
  readonly #cli: Cli
  readonly #command: readonly string[]
  readonly #interrupt: () => void
  readonly #running = new Set<ProcessGroup>()
  #hasStarted = false

  /**
   * Handles signals until `close`.
   *
   * @param interrupt called for a signal while the command does not run.
   * @throws `USAGE` - the arguments have no command after `--`.
   */
  constructor(cli: Cli, command: readonly string[] | undefined, interrupt: () => void) {
    if (command === undefined) {
      throw new CliError('USAGE', 'found no command to run', 'add a command at the end, after --')
    }
    checkCommand(command)
    this.#cli = cli
    this.#command = command
    this.#interrupt = interrupt
    for (const signal of FORWARDED_SIGNALS) process.on(signal, this.#onSignal)
    process.on('SIGTSTP', this.#onSuspend)
  }

  async run({ env, signal, graceMs = GRACE_MS }: RunOptions = {}): Promise<number> {
    if (this.isInterrupted) return this.exitCode
    signal?.throwIfAborted()
    this.#hasStarted = true
    const group = new ProcessGroup(this.#command, { ...this.#cli.environment, ...env }, graceMs)
    const stop = (): void => void group.stop()
    signal?.addEventListener('abort', stop)
    this.#running.add(group)
    try {
      return (this.exitCode = await group.ended)
    } finally {
      this.#running.delete(group)
      signal?.removeEventListener('abort', stop)
    }
  }

  /** Stops a run that the verb has not awaited. */
  async close(): Promise<void> {
    await Promise.all([...this.#running].map((group) => group.stop()))
    for (const signal of FORWARDED_SIGNALS) process.off(signal, this.#onSignal)
    process.off('SIGTSTP', this.#onSuspend)
  }

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    for (const group of this.#running) group.kill(signal)
    if (this.#running.size > 0) return
    if (!this.#hasStarted) {
      this.isInterrupted = true
      this.exitCode = codeOfSignal(signal)
    }
    this.#interrupt()
  }

  /** Ctrl-Z would pause this process, and leave the command running without it. */
  readonly #onSuspend = (): void => this.#cli.hint('this verb cannot be suspended; Ctrl-C ends it')
}
