/** The messages that the nodes have applied: each at most once, and in the order of its publisher. */
import { parseMessageKey } from '../../../engine/helpers/message-keys.ts'
import { Violation } from '../raft/invariants.ts'

export type Message = readonly [publisher: string, number: number]

interface Applied {
  readonly revision: number
  readonly channel: string
  readonly text: string
}

/** Outlives its process: the next one resumes with `after`. */
interface Reader {
  /** It has got all messages up to here. Undefined before its first subscription. */
  position: number | undefined
}

export class Messages {
  readonly readers = new Map<string, Reader>()
  /** A process that starts now does not subscribe. */
  isOver = false
  readonly #applied: Applied[] = []
  readonly #revisions = new Map<string, number>()
  readonly #lastNumbers = new Map<string, number>()
  readonly #refused = new Set<string>()

  /** Every node reports each message, and again when it replays its log. */
  apply(revision: number, key: string, [message]: readonly [Message]): void {
    const [publisher, number] = message
    const text = message.join(' ')
    const before = this.#revisions.get(text)
    if (before === revision) return
    if (before !== undefined)
      throw new Violation('a message applies once', `${text} at ${before} and at ${revision}`)
    if (number < (this.#lastNumbers.get(publisher) ?? 0) || revision <= (this.#applied.at(-1)?.revision ?? 0))
      throw new Violation('messages keep their order', `${text} at ${revision}`)
    if (this.#refused.has(text)) throw new Violation('refused is not applied', `${text} at ${revision}`)
    this.#applied.push({ revision, channel: parseMessageKey(key)!.channel, text })
    this.#revisions.set(text, revision)
    this.#lastNumbers.set(publisher, number)
  }

  /** @param isExact the node has the change log in which it finds the revision of a repeated message. */
  acknowledge(text: string, revision: number, isExact: boolean): void {
    const found = this.#revisions.get(text)
    if (found === undefined || (isExact ? found !== revision : found > revision))
      throw new Violation('an acknowledged message exists', `${text} at ${found}, not ${revision}`)
  }

  refuse(text: string): void {
    if (this.#revisions.has(text)) throw new Violation('refused is not applied', text)
    this.#refused.add(text)
  }

  next(prefix: string, after: number): Applied | undefined {
    return this.#applied.find(({ revision, channel }) => revision > after && channel.startsWith(prefix))
  }
}
