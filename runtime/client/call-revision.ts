/**
 * A resumable stream begins at the revision of its call, although the first `next` opens it: what this client
 * writes between the two belongs to it. The client requests that revision ahead of all later
 * requests, and the node keeps nothing for it. A loop calls `next` in the same turn as the method. Then
 * nothing is sent, because the request that opens the stream determines where it begins.
 */
import { inMicrotask } from '../../core/base/deferred.ts'
import type { Revision } from '../../core/api/types.ts'
import type { Page } from '../protocol/messages.ts'
import type { RemoteCalls, Sending } from './remote-calls.ts'
import { closeIterator } from './remote-pages.ts'

export class CallRevision {
  readonly #opened = new AbortController()
  readonly #answer: Promise<Revision | undefined>
  #isSent = false

  /** @param sending the request that would open the stream. */
  constructor(calls: RemoteCalls, sending: Sending) {
    this.#answer = this.#ask(calls, sending)
    // The first `next` reports the error, if it is called.
    this.#answer.catch(() => undefined)
    // A request is sent in a microtask, like those of all calls that follow in this turn.
    inMicrotask(() => {
      this.#isSent = true
    })
  }

  /**
   * To be called by the first `next`, before it awaits anything. Resolves with undefined when the stream is opened in the turn of
   * its call; rejects when the node could not be reached.
   */
  async take(): Promise<Revision | undefined> {
    if (this.#isSent) return this.#answer
    this.#opened.abort()
    return undefined
  }

  async #ask(calls: RemoteCalls, { fields, call, ...sending }: Sending): Promise<Revision | undefined> {
    const probe = { ...fields, isProbe: true }
    const { signal } = this.#opened
    const { head, from } = await calls.send({ ...sending, fields: probe, call: { ...call, signal } })
    const { iterator, revision } = (head as { readonly page: Page }).page
    // A node of the previous version does not support probes, and has opened the stream.
    closeIterator({ calls, link: from, iterator })
    return revision
  }
}
