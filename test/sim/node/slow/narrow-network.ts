/**
 * A network in memory whose links can be limited to so many bytes a second. Other links deliver as usual.
 *
 * On a narrow link it matters what the TCP transport does, so this file imitates two things. Entries, snapshots, large
 * calls and answers do not hold up heartbeats, because they use other connections. And each link has the TCP
 * transport's `InFlight`, so that data which is still on its way is not sent again.
 */
import type { Message } from '../../../../core/raft/message.ts'
import { InFlight } from '../../../../runtime/transport/in-flight.ts'
import { linkOf, type MemoryNetwork } from '../../../../runtime/transport/memory-network.ts'
import { SMALL_BYTES } from '../../../../runtime/transport/peer.ts'
import { LossyNetwork } from '../../../support/lossy-network.ts'
import { Bottleneck } from './bottleneck.ts'
import { FULL_SPEED } from './limits.ts'

type Delivery = Parameters<MemoryNetwork['deliver']>

/** About what the headers of a frame and of its packets add. */
const HEADER_BYTES = 60

interface NarrowLink {
  readonly bottleneck: Bottleneck
  readonly inFlight: InFlight
  /** How many messages were added to `inFlight`. */
  sentMessages: number
}

export class NarrowNetwork extends LossyNetwork {
  readonly #links = new Map<string, NarrowLink>()

  /** Limits one direction. The link must not be cut or lose messages afterwards, because they would stay in flight. */
  limit(from: string, to: string, bytesPerSecond: number): void {
    const bottleneck = new Bottleneck(this.clock, bytesPerSecond)
    this.#links.set(linkOf(from, to), { bottleneck, inFlight: new InFlight(), sentMessages: 0 })
  }

  queuedBytes(from: string, to: string): number {
    return this.#links.get(linkOf(from, to))?.bottleneck.queuedBytes ?? 0
  }

  endSlowness(): void {
    for (const { bottleneck } of this.#links.values()) bottleneck.setCapacity(FULL_SPEED)
  }

  override inFlightOn(from: string, to: string): InFlight | undefined {
    return this.#linkBetween(from, to)?.inFlight
  }

  override deliver(...delivery: Delivery): void {
    const [from, to, lane, arrive, what, { bytes, message, followsLargeCalls } = { bytes: 0 }] = delivery
    const link = this.#linkBetween(from, to)
    if (link === undefined) return super.deliver(...delivery)
    if (lane === 'bulk' && message !== undefined)
      return this.#deliverWithReceipt(link, delivery, message, bytes)
    const isBulkRequest = what === 'request' && (bytes > SMALL_BYTES || followsLargeCalls === true)
    const connection = isBulkRequest ? 'bulk' : what === 'answer' ? 'answers' : lane
    link.bottleneck.add(connection, HEADER_BYTES + bytes, () => super.deliver(from, to, lane, arrive, what))
  }

  /** Delivers entries or a chunk of a snapshot. They count as in flight until the receiver's receipt is back. */
  #deliverWithReceipt(
    link: NarrowLink,
    [from, to, lane, arrive, what]: Delivery,
    message: Message,
    bytes: number,
  ): void {
    link.inFlight.add(message, bytes, this.clock.monotonicMs())
    const count = ++link.sentMessages
    const confirmAndArrive = (): void => {
      this.deliver(to, from, 'control', () => link.inFlight.received(count), 'news')
      arrive()
    }
    link.bottleneck.add(lane, HEADER_BYTES + bytes, () =>
      super.deliver(from, to, lane, confirmAndArrive, what),
    )
  }

  #linkBetween(from: string, to: string): NarrowLink | undefined {
    if (this.#links.size === 0) return undefined
    const { nodeOf = (end) => end } = this.hooks
    return this.#links.get(linkOf(nodeOf(from), nodeOf(to)))
  }
}
