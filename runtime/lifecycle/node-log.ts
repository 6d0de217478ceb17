/**
 * Creates the log of one node, based on pino. It writes to stderr as JSON or as text, or through a logger of the
 * application. There is no global logger: code that logs gets one as an argument.
 *
 * Secrets in fields are redacted (redacting-logger.ts). In a message, only credentials are hidden, so put variable
 * data into fields. Messages and texts in fields are cut at 8192 characters.
 */
import { isatty } from 'node:tty'
import type { DestinationStream, Level, Logger } from 'pino'
import { escapeText } from '../../engine/helpers/control-characters.ts'
import { redactingChildOf, redactingPino } from './redacting-logger.ts'
import { STDERR, stderrLog } from './stderr-log.ts'
import { formatAsText } from './text-log.ts'

export interface LogOptions {
  /** The name of the node, for every line. */
  readonly node: string
  /** Default `info`. Ignored when `logger` is given. */
  readonly level?: Level | 'silent' | undefined
  /** `auto`, the default: text on a terminal, JSON elsewhere. Ignored when `logger` is given. */
  readonly format?: 'auto' | 'json' | 'text' | undefined
  /** The application's own pino logger; Concord's lines go through a child of it. */
  readonly logger?: Logger | undefined
  /** The destination of the lines; default stderr, written asynchronously. */
  readonly destination?: DestinationStream | undefined
  /** Whether the node runs in simulated time. `flush` then does not wait, because real I/O would disturb the simulation. */
  readonly isSimulated?: boolean | undefined
  /** Returns additional fields for the current line, such as the ids of a trace. */
  readonly about?: (() => object | undefined) | undefined
}

export interface NodeLog {
  readonly log: Logger
  /**
   * Waits a short time until stderr has taken all lines, or flushes the application's logger. Called when a node ends,
   * because the application may then end its process by a signal, which runs no listener for the exit. Never rejects.
   */
  flush(): Promise<void>
}

/** Whether a log on stderr is text; otherwise it is JSON. */
export const isTextOnStderr = (format: LogOptions['format']): boolean =>
  format === 'text' || (format === 'auto' && isatty(STDERR))

export function createLog(options: LogOptions): NodeLog {
  return options.logger === undefined ? logToStream(options) : logThrough(options.logger, options)
}

function logToStream(options: LogOptions): NodeLog {
  const { node, level = 'info', format = 'auto', destination, isSimulated, about } = options
  const isText = destination === undefined ? isTextOnStderr(format) : format === 'text'
  // Both formats escape control characters, because a line may contain text of users and of untrusted peers.
  const hooks = { streamWrite: isText ? formatAsText : escapeText }
  const stderr = stderrLog()
  return {
    log: redactingPino({ level, base: { node }, hooks }, destination ?? stderr, about),
    async flush() {
      if (level === 'silent' || isSimulated === true) return
      return stderr.drained()
    },
  }
}

function logThrough(applicationLogger: Logger, { node, about }: LogOptions): NodeLog {
  return {
    log: redactingChildOf(applicationLogger, { node }, about),
    async flush() {
      try {
        applicationLogger.flush?.()
      } catch {
        // The buffered lines are lost, and there is no other place to report that.
      }
    },
  }
}
