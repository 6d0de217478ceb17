/**
 * An `EventSource` as in the HTML standard, with `fetch`: it reconnects for ever, with its URL and the last
 * id, and stops at any status except 200 and any other media type.
 */
import type { TestContext } from 'node:test'

export interface Message {
  readonly type: string
  readonly data: string
  readonly lastEventId: string
  /** Whether it has set `lastEventId`. */
  readonly hasId: boolean
}

/** The content of an unnamed message. */
export interface SentBatch {
  readonly revision: number
  readonly snapshot?: string
  readonly changes: readonly { readonly type: string; readonly key: string; readonly value?: unknown }[]
}

export interface Connection {
  readonly status: number
  readonly headers: Headers
  /** The header that the client sent. */
  readonly lastEventId: string
}

export class EventSourceClient {
  readonly #url: string
  readonly #abort = new AbortController()
  /** The delay between two connections, whatever `retry` says, so that tests do not take seconds. */
  readonly #waitMs = 20
  /** All received messages, named or not. */
  readonly messages: Message[] = []
  readonly connections: Connection[] = []
  readonly retries: number[] = []
  lastEventId: string
  isClosed = false
  #connection = new AbortController()

  /** @param lastEventId as if that message had already been received. */
  constructor(t: TestContext, url: string, lastEventId = '') {
    this.#url = url
    this.lastEventId = lastEventId
    t.after(() => this.close())
    void this.#run()
  }

  /** The messages that `onmessage` gets. */
  get batches(): SentBatch[] {
    return this.named('message') as SentBatch[]
  }

  /** The keys of all changes, in order. */
  get keys(): string[] {
    return this.batches.flatMap(({ changes }) => changes.map(({ key }) => key))
  }

  /** The revisions of empty messages, by which a watch reports its position. */
  get marks(): number[] {
    return this.batches.flatMap(({ revision, changes }) => (changes.length === 0 ? [revision] : []))
  }

  named(type: string): unknown[] {
    return this.messages.filter((one) => one.type === type).map(({ data }) => JSON.parse(data) as unknown)
  }

  close(): void {
    this.#abort.abort()
  }

  /** Like a proxy, or a change of the network. */
  breakConnection(): void {
    this.#connection.abort()
  }

  async #run(): Promise<void> {
    while (!this.#abort.signal.aborted && !this.isClosed) {
      this.#connection = new AbortController()
      const signal = AbortSignal.any([this.#abort.signal, this.#connection.signal])
      // A failed or broken connection is opened again.
      await this.#connect(signal).catch(() => undefined)
      await new Promise((resolve) => void setTimeout(resolve, this.#waitMs))
    }
  }

  async #connect(signal: AbortSignal): Promise<void> {
    const { lastEventId } = this
    const response = await fetch(this.#url, {
      signal,
      cache: 'no-store',
      headers: {
        accept: 'text/event-stream',
        ...(lastEventId !== '' && { 'last-event-id': lastEventId }),
      },
    })
    const { status, headers } = response
    this.connections.push({ status, headers, lastEventId })
    if (status !== 200 || headers.get('content-type') !== 'text/event-stream') {
      this.isClosed = true
      await response.body?.cancel()
      return
    }
    let text = ''
    for await (const piece of response.body!.pipeThrough(new TextDecoderStream())) {
      // Text without an empty line after it is not an event, and is dropped at the end of the stream.
      const from = Math.max(0, text.length - 1)
      text += piece
      if (!text.includes('\n\n', from)) continue
      const events = text.split('\n\n')
      text = events.pop()!
      for (const event of events) this.#dispatch(event.split('\n'))
    }
  }

  #dispatch(lines: readonly string[]): void {
    let type = 'message'
    const data: string[] = []
    for (const line of lines) {
      const [, field, value = ''] = /^([^:]*)(?:: ?(.*))?$/s.exec(line) ?? []
      if (field === 'event') type = value
      if (field === 'data') data.push(value)
      if (field === 'id') this.lastEventId = value
      if (field === 'retry') this.retries.push(Number(value))
    }
    if (data.length === 0) return
    const hasId = lines.some((line) => line.startsWith('id'))
    this.messages.push({ type, data: data.join('\n'), lastEventId: this.lastEventId, hasId })
  }
}
