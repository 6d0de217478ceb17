/**
 * Carries out the messages that the node sends to the writer of the audit log. It normally runs on the writer's own
 * thread. `LogWriter` does the file I/O. This class calls it, decides when to fsync, and answers each message.
 *
 * A message brings a batch of `entries`, or asks the writer to `check` its files, `sync` them, `rotate` to a new file,
 * remove old files (`cleanup` and `prune`), or `close`. An error does not end the thread, but is reported in the
 * answer.
 *
 * After a failed write, `LogWriter` keeps the entries. Messages of every kind also try to write those waiting entries.
 * So an answer without an error tells the node that everything it has sent up to that message is written.
 */
import { entriesIn } from './batch.ts'
import { LogWriter, type Removed } from './log-writer.ts'
import { NO_MESSAGE_ID, type FromWriter, type ToWriter, type WriterStart } from './writer-messages.ts'

function errorOf(thrown: unknown): FromWriter['error'] {
  const { message, code } = thrown as NodeJS.ErrnoException
  return { message, code }
}

export class WriterHandler {
  readonly #start: WriterStart
  readonly #writer: LogWriter
  readonly #answer: (answer: FromWriter) => void
  readonly #pause: (() => void) | undefined
  /** The timer of the next fsync in the background. */
  #syncing: NodeJS.Timeout | undefined

  /**
   * @param start the writer's settings.
   * @param pause leaves the CPU to the node for a moment. It is called at intervals while a batch is written, unless
   *   the message says that too many entries are waiting (`isBehind`).
   */
  constructor(start: WriterStart, answer: (answer: FromWriter) => void, pause?: () => void) {
    this.#start = start
    this.#writer = new LogWriter(start)
    this.#answer = answer
    this.#pause = pause
  }

  handle(message: ToWriter): void {
    let error: FromWriter['error']
    let removed: Removed | undefined
    let hasSynced = false
    // Each message says how much disk space the store needs now, so that the log can leave that space free.
    this.#writer.room.store = message.store
    try {
      // Sync and remove files first, because on a full disk `#process` throws when it writes the waiting entries. The
      // answer then has that error, but `hasSynced` or `removed` shows that the request itself has succeeded.
      if (message.kind === 'sync') {
        this.#writer.sync()
        hasSynced = true
      }
      if (message.kind === 'cleanup') removed = this.#writer.cleanup(message.nowMs)
      if (message.kind === 'prune')
        removed = this.#writer.prune(message.maxBytes, message.nowMs, message.user)
      if (message.kind === 'close') this.#close(message)
      else this.#process(message)
    } catch (thrown) {
      error = errorOf(thrown)
    }
    this.#report(message.id, error, removed, hasSynced)
  }

  /**
   * Sends an answer. It also says where the log now ends: the newest entry (`head`), the current file, and its size.
   */
  #report(id: number, error: FromWriter['error'], removed?: Removed, hasSynced = false): void {
    const { head, file, bytes, room } = this.#writer
    this.#answer({
      id,
      error,
      head,
      file,
      bytes,
      removed,
      hasSynced,
      lost: this.#writer.takeLost(),
      warning: room.warning,
    })
  }

  /** Writes the waiting entries and those in the message, and carries out `check` and `rotate`. */
  #process(message: ToWriter): void {
    const writer = this.#writer
    if (message.kind === 'check') writer.check(message.lock)
    if (message.kind === 'entries')
      writer.append(entriesIn(message.batch), message.isBehind ? undefined : this.#pause)
    else writer.append()
    if (message.kind === 'rotate') writer.rotate(message.nowMs)
    if (message.kind !== 'close') this.#sync()
  }

  #close(message: ToWriter): void {
    clearTimeout(this.#syncing)
    try {
      this.#process(message)
    } finally {
      this.#writer.close()
    }
  }

  /**
   * Applies the setting `sync`. With 'always', it syncs now, before the answer is sent. With a number, it syncs after
   * that many milliseconds. With 0, it leaves the timing to the operating system.
   */
  #sync(): void {
    const { sync } = this.#start
    if (sync === 'always') this.#writer.sync()
    else if (sync > 0 && !this.#writer.isSynced) {
      this.#syncing ??= setTimeout(() => {
        this.#syncing = undefined
        try {
          this.#writer.sync()
        } catch (thrown) {
          // The message that set the timer has been answered already, so send an answer that belongs to no message.
          this.#report(NO_MESSAGE_ID, errorOf(thrown))
        }
      }, sync)
    }
  }
}
