/** Handles the messages to the writer thread. */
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
  #syncing: NodeJS.Timeout | undefined

  /** @param pause called at intervals while entries are written, unless the writer is behind. */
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
    this.#writer.room.store = message.store
    try {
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

  #sync(): void {
    const { sync } = this.#start
    if (sync === 'always') this.#writer.sync()
    else if (sync > 0 && !this.#writer.isSynced) {
      this.#syncing ??= setTimeout(() => {
        this.#syncing = undefined
        try {
          this.#writer.sync()
        } catch (thrown) {
          this.#report(NO_MESSAGE_ID, errorOf(thrown))
        }
      }, sync)
    }
  }
}
