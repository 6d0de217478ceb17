/** A network in memory that can also lose single messages, and cut a link in one direction. */
import type { NodeId } from '../../core/raft/types.ts'
import { linkOf, MemoryNetwork } from '../../runtime/transport/memory-network.ts'

export class LossyNetwork extends MemoryNetwork {
  /** Whether a message, a request or an answer is lost on the way. Never, by default. */
  loses: ((from: NodeId, to: NodeId, what: 'message' | 'request' | 'answer') => boolean) | undefined

  /** Nothing passes from one to the other, until `partition` or `heal`. */
  cut(from: string, to: string): void {
    this.cuts.add(linkOf(from, to))
  }

  override deliver(...delivery: Parameters<MemoryNetwork['deliver']>): void {
    const [from, to, , , what] = delivery
    const isLost = what !== 'news' && this.passes(from, to) && this.loses?.(from, to, what) === true
    if (!isLost) super.deliver(...delivery)
  }
}
