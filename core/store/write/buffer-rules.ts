/**
 * Decides whether a `Buffer` in a value is stored as a `Buffer`, which members of earlier versions cannot read. The first
 * write with one queries all members; while a member lacks support, a `Buffer` is stored as any `Uint8Array`.
 */
import type { Writer } from '../../codec/bytes.ts'
import { BUFFER_VERSION } from '../../machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Call } from '../call-options.ts'

/** The first writes wait for the members' responses no longer than this. */
const ASK_MS = 1000
const ASK_AGAIN_MS = 60_000

export class BufferRules {
  readonly #log: ReplicatedLog
  #asking: Promise<void> | undefined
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
    if (!writer.metBuffer) return false
    return this.mustAsk || (call.requestId !== undefined && call.fingerprint === undefined && this.#areKept)
  }

  get #areKept(): boolean {
    return this.#log.machine.settings.applyVersion >= BUFFER_VERSION
  }

  /** Whether a write with a `Buffer` has to wait for `ask`. */
  get mustAsk(): boolean {
    return !this.#areKept && (this.#asking !== undefined || this.#log.nowMs() >= this.#notBeforeMs)
  }

  /** Resolves when the members have responded, or at the deadline. */
  ask(): Promise<void> {
    this.#asking ??= this.#log
      .raiseApplyVersion(BUFFER_VERSION, { deadlineMs: this.#log.nowMs() + ASK_MS })
      .catch(() => undefined)
      .finally(() => {
        this.#asking = undefined
        this.#notBeforeMs = this.#log.nowMs() + ASK_AGAIN_MS
      })
    return this.#asking
  }
}
