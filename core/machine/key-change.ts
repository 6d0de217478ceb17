/**
 * A change as listeners receive it. Most listeners read only the key: the value stays encoded in the bytes of its
 * entry until a listener reads it.
 */
import { type Encoded, type Stored, storedOf } from '../codec/index.ts'
import type { CommandHeader } from './commands/command.ts'
import type { Change, RecordView } from './commands/result.ts'

/** The entry and the command that made a change. */
export interface ChangedBy {
  readonly index: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly header: Pick<CommandHeader, 'actor' | 'requestId' | 'trace'>
}

export class KeyChange implements Change {
  readonly space: number
  readonly type: Change['type']
  readonly key: string
  readonly revision: number
  readonly createRevision: number
  readonly version: number
  readonly previous: RecordView | undefined
  readonly expiresAt: number
  readonly index: number
  readonly clusterTime: number
  readonly wallTime: number
  readonly actor: string | undefined
  readonly requestId: string | undefined
  readonly trace: string | undefined
  readonly #value: Encoded | undefined

  /**
   * @param record of the key after the change or, when it was removed, before it.
   * @param value the value of a put, in bytes that are never overwritten; undefined: that of `previous`, or none when
   * the key was removed.
   */
  constructor(
    space: number,
    type: Change['type'],
    record: Omit<RecordView, 'value'>,
    value: Encoded | undefined,
    previous: RecordView | undefined,
    revision: number,
    by: ChangedBy,
  ) {
    this.space = space
    this.type = type
    this.key = record.key
    this.revision = revision
    this.createRevision = record.createRevision
    this.version = record.version
    this.previous = previous
    this.expiresAt = record.expiresAt
    this.index = by.index
    this.clusterTime = by.clusterTime
    this.wallTime = by.wallTime
    this.actor = by.header.actor
    this.requestId = by.header.requestId
    this.trace = by.header.trace
    this.#value = value
  }

  get value(): Stored | undefined {
    if (this.#value !== undefined) return storedOf(this.#value)
    return this.type === 'touch' ? this.previous?.value : undefined
  }
}
