/**
 * Decides whether a `Buffer` in a value is stored as a `Buffer`, which members of earlier versions cannot read. The first
 * write with one asks all members. Only a member's answer that it lacks support turns a `Buffer` into a `Uint8Array`; if a
 * member's support is unknown, the write is refused. COMPAT(wire, b806cff)
 */
import type { Writer } from '../../../core/codec/bytes.ts'
import { ConcordError } from '../../../core/errors.ts'
import { BUFFER_VERSION } from '../../../core/machine/index.ts'
import type { CallDeadline, ReplicatedLog } from '../../node/replicated-log.ts'
import type { Call } from '../call-options.ts'
import { requireApplyVersion } from './apply-version.ts'

/** For how long the answer of a member without support holds. */
const ASK_AGAIN_MS = 60_000

export class BufferRules {
  readonly #log: ReplicatedLog
  #notBeforeMs = -Infinity

  constructor(log: ReplicatedLog) {
    this.#log = log
  }

  /** Called before a command is encoded. */
  prepare(writer: Writer): void {
    writer.keepsBuffers = this.#areKept
    writer.metBuffer = false
  }

  /** Whether the command just encoded has a `Buffer`, and first needs the members' responses or a fingerprint. */
  mustReencode(writer: Writer, call: Call): boolean {
    // A dry run must not ask, because the members' consent is written to the log.
    if (!writer.metBuffer || call.isDryRun === true) return false
    return this.mustAsk || (call.requestId !== undefined && call.fingerprint === undefined && this.#areKept)
  }

  get #areKept(): boolean {
    return this.#log.machine.settings.applyVersion >= BUFFER_VERSION
  }

  /** Whether a write with a `Buffer` has to wait for `ask`. */
  get mustAsk(): boolean {
    return !this.#areKept && this.#log.nowMs() >= this.#notBeforeMs
  }

  /**
   * Resolves when all members support Buffers, or one has answered that it does not.
   *
   * @throws `NOT_READY` - a member has not answered. Also the errors of a read.
   */
  async ask(deadline: CallDeadline): Promise<void> {
    try {
      await requireApplyVersion(this.#log, BUFFER_VERSION, 'Buffers', deadline)
    } catch (error) {
      if (!ConcordError.is(error) || error.code !== 'UNSUPPORTED') throw error
      this.#notBeforeMs = this.#log.nowMs() + ASK_AGAIN_MS
    }
  }
}
