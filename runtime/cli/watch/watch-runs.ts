/**
 * `concord watch … -- command`: runs the command for each batch of changes, one run at a time and in order, and stores
 * the position. A signal is forwarded to the command, and ends the watch after that run.
 */
import { isInsideSnapshot } from '../../../engine/helpers/stream-rules.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type Batch, Batches, type Line } from './batches.ts'
import type { Cli } from '../cli.ts'
import { CommandRun, FORWARDED_SIGNALS, codeOfSignal } from '../child/command-run.ts'
import { CliError } from '../failure.ts'
import { type Position, readPosition, writePosition } from './position-file.ts'

export interface WatchRunsOptions {
  /** The program and its arguments. */
  readonly command: readonly string[]
  /** One run gets everything that is buffered. */
  readonly latest: boolean
  /** A run that fails does not end the watch. */
  readonly keepGoing: boolean
  /** The file that stores the position. */
  readonly state: string | undefined
  readonly clusterId: string | undefined
  /** The command gets the marks of its batches. Default: only the state file does. */
  readonly showsMarks?: boolean | undefined
}

/** The flags of the watch that say where it begins. */
interface From {
  readonly after?: number
  readonly 'after-mark'?: string | undefined
}

/** Opens the watch. */
type Watch = (flags: From & { readonly marks?: true }, signal: AbortSignal) => AsyncIterable<Batch>

export class WatchRuns {
  readonly #cli: Cli
  readonly #options: WatchRunsOptions
  readonly #stop = new AbortController()
  readonly #marks = new WeakMap<Batch, string>()
  #run: CommandRun | undefined
  #caught: NodeJS.Signals | undefined
  #kept: Position | undefined

  constructor(cli: Cli, options: WatchRunsOptions) {
    this.#cli = cli
    this.#options = options
  }

  /**
   * Runs until a signal or an error.
   *
   * @param isFresh the watch begins with a snapshot of the keys, and a position in another cluster is ignored.
   * @returns the exit code for the signal.
   */
  async follow(watch: Watch, isFresh: boolean): Promise<number> {
    const position = await this.#position(isFresh)
    for (const signal of FORWARDED_SIGNALS) process.on(signal, this.#catch)
    try {
      const batches = new Batches(this.#opened(watch, position, isFresh), this.#options.latest)
      while (this.#caught === undefined) await this.#processBatch(await batches.take())
    } catch (error) {
      if (this.#caught === undefined) throw error
    } finally {
      for (const signal of FORWARDED_SIGNALS) process.off(signal, this.#catch)
      this.#stop.abort()
    }
    return codeOfSignal(this.#caught)
  }

  /** Starts over if the store no longer knows the position and the watch may begin with a snapshot. */
  async *#opened(watch: Watch, position: Position | undefined, isFresh: boolean): AsyncGenerator<Batch> {
    try {
      yield* this.#marked(
        watch,
        position === undefined ? {} : { after: position.revision, 'after-mark': position.mark },
      )
    } catch (error) {
      const isLost = position !== undefined && ConcordError.is(error) && error.code === 'REVISION_UNKNOWN'
      if (!isLost || !isFresh) throw error
      yield* this.#marked(watch, {})
    }
  }

  /** Opens the watch, and notes the marks of its batches if there is a state file. */
  async *#marked(watch: Watch, from: From): AsyncGenerator<Batch> {
    const { state, showsMarks = false } = this.#options
    const { signal } = this.#stop
    if (state === undefined) return yield* watch(from, signal)
    for await (const received of watch({ ...from, marks: true }, signal)) {
      const { mark, ...unmarked } = received
      const batch = showsMarks ? received : unmarked
      if (mark !== undefined) this.#marks.set(batch, mark)
      yield batch
    }
  }

  async #position(isFresh: boolean): Promise<Position | undefined> {
    const { state, clusterId } = this.#options
    const found = state === undefined ? undefined : await readPosition(state)
    if (found === undefined || found.clusterId === clusterId) return found
    if (isFresh) return undefined
    throw new CliError(
      'USAGE',
      `--state: ${state} holds a position in cluster ${found.clusterId}, and this is cluster ${clusterId}`,
      '--snapshot, to start over with the current keys; or another file',
    )
  }

  /** Forwards the signal to the command, except Ctrl-C in a terminal, which reaches the command anyway. */
  readonly #catch = (signal: NodeJS.Signals): void => {
    this.#caught ??= signal
    this.#stop.abort()
    if (signal !== 'SIGINT' || !process.stdin.isTTY) this.#run?.kill(signal)
  }

  async #processBatch(lines: readonly Line[]): Promise<void> {
    const { batch } = lines.at(-1)!
    const { revision } = batch
    if (lines.some(hasChanges)) {
      const code = await this.#runFor(lines)
      if (code !== 0) return this.#failed(code, revision)
    }
    if (!isInsideSnapshot(batch)) await this.#keep(revision, this.#marks.get(batch))
  }

  async #runFor(lines: readonly Line[]): Promise<number> {
    const { command } = this.#options
    this.#run = new CommandRun(command, {
      env: { ...this.#cli.environment, ...variablesOf(lines) },
      input: lines.map(({ json }) => `${json}\n`).join(''),
    })
    try {
      return await this.#run.ended
    } finally {
      this.#run = undefined
    }
  }

  #failed(code: number, revision: number): void {
    const text = `${this.#options.command[0]} ended with ${code} at revision ${revision}`
    if (this.#caught !== undefined) return
    if (this.#options.keepGoing) return this.#cli.hint(text)
    const next =
      this.#options.state === undefined
        ? undefined
        : 'run the same command again: it begins with the same changes'
    throw new CliError('COMMAND_FAILED', text, next, code)
  }

  async #keep(revision: number, mark: string | undefined): Promise<void> {
    const { state, clusterId } = this.#options
    if (state === undefined || (revision === this.#kept?.revision && mark === this.#kept.mark)) return
    const position = { clusterId, revision, mark }
    await writePosition(state, position)
    this.#kept = position
  }
}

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

/** Whether the command runs for this batch. An empty batch only reports the position of the watch, unless messages were missed. */
function hasChanges({ batch: { changes, messages, isMissed, snapshot, leaderlessMs } }: Line): boolean {
  const items = changes ?? messages
  if (items === undefined) return leaderlessMs === undefined
  return items.length > 0 || snapshot !== undefined || isMissed === true
}
