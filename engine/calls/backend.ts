/** What the writes of all stores on one node share. */
import { Writer } from '../../core/codec/bytes.ts'
import { PermissionsOrder } from './access/permissions-order.ts'
import { PostponedWrites } from './order/postponed-writes.ts'
import { SharedHeaders } from './access/shared-headers.ts'
import { WriteHolds } from './order/write-holds.ts'

export class WriteState {
  /** Keeps the order of writes that cannot be proposed at once, for example because they wait for a `write` hook. */
  readonly postponedWrites: PostponedWrites
  /** Keeps later writes from overtaking a write that has to be authorized again because its permissions have changed. */
  readonly permissionsOrder: PermissionsOrder
  readonly holds: WriteHolds
  readonly sharedHeaders = new SharedHeaders()
  /** A buffer that is reused to encode commands. */
  readonly scratch = new Writer()

  /** @param limitBytes bounds the memory of the writes that wait in `postponedWrites`, and separately in `permissionsOrder`. */
  constructor(limitBytes: number, holds: WriteHolds = new WriteHolds()) {
    this.holds = holds
    this.postponedWrites = new PostponedWrites(limitBytes)
    this.permissionsOrder = new PermissionsOrder(limitBytes)
  }
}
