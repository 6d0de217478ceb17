/**
 * Checks whether the log can grow. In every turn, so that a follower without traffic notices too; reported
 * once when space runs out, and once when there is some again. intake.ts and snapshots/snapshots.ts decide what a full
 * volume means for commands and for snapshots.
 */
import type { LogRoom, LogStore } from '../ports.ts'

/** With less free space than this the volume counts as full, though a few small commands may still fit. */
const ORDINARY_BYTES = 64 * 1024

/** What a turn under load may write. */
const TURN_BYTES = 1024 * 1024

export class Room {
  readonly #log: Pick<LogStore, 'hasRoom' | 'room' | 'isOutOfFiles'>
  readonly #onChange: (isFull: boolean, isOutOfFiles: boolean) => void
  #isFull = false

  constructor(
    log: Pick<LogStore, 'hasRoom' | 'room' | 'isOutOfFiles'>,
    onChange: (isFull: boolean, isOutOfFiles: boolean) => void,
  ) {
    this.#log = log
    this.#onChange = onChange
  }

  get isFull(): boolean {
    return this.#isFull
  }

  /** The volume is full. False while the log only waits for a file descriptor: deleting files does not help then. */
  get lacksSpace(): boolean {
    return this.#isFull && this.#log.isOutOfFiles !== true
  }

  /** Current space for the log. */
  measure(): LogRoom {
    return this.#log.room()
  }

  /** The commands of one turn may not fit any more: a node with more space is the better leader. */
  get isTight(): boolean {
    return !this.#log.hasRoom(TURN_BYTES)
  }

  look(): void {
    const isFull = !this.#log.hasRoom(ORDINARY_BYTES)
    if (isFull === this.#isFull) return
    this.#isFull = isFull
    this.#onChange(isFull, this.#log.isOutOfFiles === true)
  }
}
