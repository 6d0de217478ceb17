/**
 * Implements `concord watch … -- command`, which runs the user's command for each batch of changes. The runs happen one
 * at a time and in order. A signal is forwarded to the running command, and ends the watch after that run.
 *
 * With `--state FILE`, a restarted watch continues where it stopped. For this, the position is saved in the file after
 * each successful run. A position consists of the cluster's id, a revision (the store's change counter) and a mark. The
 * mark is a short text that identifies the store's history up to that revision. It lets the node refuse to resume if
 * its own history is a different one.
 *
 * For example, if the run for revision 7 succeeds and the run for revision 8 fails, the file says 7. The watch ends,
 * and its next start runs the command for revision 8 again. With `--keep-going`, the watch continues instead, and the
 * next position that it saves passes over the failed run.
 *
 * A watch may begin with a snapshot, which lists the current keys in one or more batches.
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
  /** One run gets all the batches that are waiting, instead of only the next one. */
  readonly latest: boolean
  /** A run that fails does not end the watch. */
  readonly keepGoing: boolean
  /** The file that stores the position. */
  readonly state: string | undefined
  /** The id of the cluster that is being watched. */
  readonly clusterId: string | undefined
  /** Include the marks in the JSON that the command reads. By default they go only into the state file. */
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
  /** The mark of each batch, for the state file. `#marked` removes it from the batch itself unless `showsMarks`. */
  readonly #marks = new WeakMap<Batch, string>()
  #run: CommandRun | undefined
  /** The first signal that this process has received. */
  #caught: NodeJS.Signals | undefined
  /** The position that the state file holds. */
  #kept: Position | undefined

  constructor(cli: Cli, options: WatchRunsOptions) {
    this.#cli = cli
    this.#options = options
  }

  /**
   * Watches and runs the command until a signal arrives or an error occurs.
   *
   * @param wantsSnapshot the user gave `--snapshot`. If the saved position is from another cluster or is unknown to the
   *   store, the watch then starts over with a snapshot of the keys. Without the flag, such a position is an error.
   * @returns the exit code for the signal.
   */
  async follow(watch: Watch, wantsSnapshot: boolean): Promise<number> {
    const position = await this.#position(wantsSnapshot)
    this.#kept = position
    for (const signal of FORWARDED_SIGNALS) process.on(signal, this.#catch)
    try {
      const batches = new Batches(this.#opened(watch, position, wantsSnapshot), this.#options.latest)
      while (this.#caught === undefined) await this.#processBatch(await batches.take())
    } catch (error) {
      // A signal aborts the watch, which makes `take` reject. So an error after a signal is not reported.
      if (this.#caught === undefined) throw error
    } finally {
      for (const signal of FORWARDED_SIGNALS) process.off(signal, this.#catch)
      this.#stop.abort()
    }
    return codeOfSignal(this.#caught)
  }

  /**
   * Yields the batches after the saved position, if there is one. If the store does not know that position and the user
   * gave `--snapshot`, opens the watch again without a position.
   */
  async *#opened(
    watch: Watch,
    position: Position | undefined,
    wantsSnapshot: boolean,
  ): AsyncGenerator<Batch> {
    try {
      yield* this.#marked(
        watch,
        position === undefined ? {} : { after: position.revision, 'after-mark': position.mark },
      )
    } catch (error) {
      const isLost = position !== undefined && ConcordError.is(error) && error.code === 'REVISION_UNKNOWN'
      if (!isLost || !wantsSnapshot) throw error
      yield* this.#marked(watch, {})
    }
  }

  /** Opens the watch. If there is a state file, also asks the node for marks, and notes them in `#marks`. */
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

  /**
   * Reads the saved position, if any. A position from another cluster is of no use, because its revision means nothing
   * in this cluster.
   */
  async #position(wantsSnapshot: boolean): Promise<Position | undefined> {
    const { state, clusterId } = this.#options
    const position = state === undefined ? undefined : await readPosition(state)
    if (position === undefined || position.clusterId === clusterId) return position
    if (wantsSnapshot) return undefined
    throw new CliError(
      'USAGE',
      `--state: ${state} holds a position in cluster ${position.clusterId}, and this is cluster ${clusterId}`,
      '--snapshot, to start over with the current keys; or another file',
    )
  }

  /**
   * Stops the watch, and forwards the signal to the running command. SIGINT is not forwarded in a terminal, because
   * Ctrl-C reaches the command there anyway.
   */
  readonly #catch = (signal: NodeJS.Signals): void => {
    this.#caught ??= signal
    this.#stop.abort()
    if (signal !== 'SIGINT' || !process.stdin.isTTY) this.#run?.kill(signal)
  }

  /**
   * Runs the command once for these batches, if they have anything to report. Unless the run fails, saves the position.
   */
  async #processBatch(lines: readonly Line[]): Promise<void> {
    const { batch } = lines.at(-1)!
    const { revision } = batch
    if (lines.some(hasChanges)) {
      const code = await this.#runFor(lines)
      if (code !== 0) return this.#failed(code, revision)
    }
    // After part of a snapshot, the next start has to begin anew. An earlier position must go too, because the command
    // has discarded the keys that it had at that position.
    if (!isInsideSnapshot(batch)) await this.#keep(revision, this.#marks.get(batch))
    else if (this.#kept !== undefined) await this.#keep(0, undefined)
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

  /** Handles a failed run. Throws, unless a signal is already ending the watch or the user gave `--keep-going`. */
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

/**
 * Returns the environment variables that describe a run to the command. CONCORD_WATCH_KEY and CONCORD_WATCH_TYPE are
 * empty unless the run has exactly one change.
 */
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

/**
 * Whether the command should run for this batch. An empty batch normally only reports how far the watch has got, so it
 * causes no run. It does cause one if it is part of a snapshot, or says that `concord subscribe` has missed messages.
 */
function hasChanges({ batch: { changes, messages, isMissed, snapshot, leaderlessMs } }: Line): boolean {
  const items = changes ?? messages
  // A batch without `changes` or `messages` causes a run, unless it is a heartbeat (a periodic sign of life). Only
  // heartbeats have `leaderlessMs`.
  if (items === undefined) return leaderlessMs === undefined
  return items.length > 0 || snapshot !== undefined || isMissed === true
}
