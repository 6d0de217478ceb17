/**
 * The events of a simulation: a binary heap ordered by (time, sequence).
 *
 * The sequence makes the order total, so two runs with the same seed process all events in the same order.
 */
import { addToHeap, removeFirst } from '../../core/base/heap.ts'

export interface QueuedEvent {
  at: number
  sequence: number
}

export class EventQueue<T extends QueuedEvent> {
  private readonly heap: T[] = []
  private sequence = 0

  get size(): number {
    return this.heap.length
  }

  get first(): T | undefined {
    return this.heap[0]
  }

  add(item: T): void {
    item.sequence = this.sequence++
    addToHeap(this.heap, item, before)
  }

  /** Adds an item before all that `add` has added for the same time. */
  addAhead(item: T): void {
    item.sequence = Number.MIN_SAFE_INTEGER + this.sequence++
    addToHeap(this.heap, item, before)
  }

  next(): T | undefined {
    const { first } = this
    if (first !== undefined) removeFirst(this.heap, before)
    return first
  }
}

function before(a: QueuedEvent, b: QueuedEvent): boolean {
  return a.at < b.at || (a.at === b.at && a.sequence < b.sequence)
}
