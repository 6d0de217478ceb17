/**
 * Some Socket.IO calls need an answer from every other server: `fetchSockets`, and `serverSideEmit` or a broadcast with
 * acknowledgements. This file tracks these requests for one server, and decides when each is complete. The adapter
 * calls `ask`. The link, which connects the server to the others, passes in the answers.
 *
 * Socket.IO's `ClusterAdapter` only counts the answers. If a server starts while a request is open, its answer can then
 * be taken for the missing answer of another server. So this file records which servers have answered.
 *
 * The servers that must answer are those that had subscribed before the request was published. A request is complete
 * when each of them has answered or has closed. For a broadcast, a server first answers with the number of its
 * recipients, and then forwards each client's acknowledgement. The request waits for these acknowledgements too.
 * A `fetchSockets` also stops waiting for a server that has died.
 */
import type { ECDH } from 'node:crypto'
import { CallsInProgress } from '../../../engine/helpers/calls-in-progress.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { type Answer, type Request, Type } from './protocol.ts'
import type { Servers } from './roster.ts'
import { newKeyPair, unsealAnswer } from './sealing.ts'

/** What `Requests` needs from the link. */
export interface RequestPort {
  readonly store: Promise<unknown>
  /** Sends the request. Resolves with the servers that get it. */
  sendRequest(request: Request): Promise<Servers>
  others(): Promise<ReadonlySet<string>>
}

interface Pending {
  /** Whether it is a `fetchSockets`, which needs no answer from a server that has died. */
  readonly isFetch: boolean
  /** The servers that have answered or closed. */
  readonly finished: Set<string>
  /** The servers that must answer. Undefined until they are known. */
  expected: string[] | undefined
  /** How many acknowledgements of clients the servers have announced, minus how many have arrived. */
  pendingAcks: number
  /** Opens the answers. A broadcast has none, because sealing each client's acknowledgement would be slow. */
  readonly keyPair: ECDH | undefined
  readonly onAnswer: (answer: Answer) => void
  readonly end: (error?: Error) => void
}

/** Socket.IO's default for a request. */
const TIMEOUT_MS = 5000
const MAX_FETCH_TIMEOUT_MS = 30_000

export class Requests {
  readonly #link: RequestPort
  /** By request id. */
  readonly #pending = new Map<string, Pending>()
  /**
   * The default timeout of `fetchSockets`. It leaves time to drop a killed server from the request, so that the call
   * succeeds. That matters because a rejection crashes Socket.IO's admin UI. It is capped at `MAX_FETCH_TIMEOUT_MS`.
   */
  readonly #fetchTimeoutMs: number
  readonly #calls = new CallsInProgress()
  #lastId = 0

  /** @param forgetMs the longest time until `dropDeadServers` drops a killed server. */
  constructor(link: RequestPort, forgetMs: number) {
    this.#fetchTimeoutMs = Math.min(forgetMs + TIMEOUT_MS, MAX_FETCH_TIMEOUT_MS)
    this.#link = link
  }

  /**
   * Sends a request, and passes each answer to `onAnswer`. Resolves when the request is complete. The timeout begins
   * once the store is open.
   */
  ask(request: Request, timeoutMs: number | undefined, onAnswer: Pending['onAnswer']): Promise<void> {
    const { clock } = systemPorts
    const requestId = String(++this.#lastId)
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    let timer: unknown
    const end = (error?: Error): void => {
      if (this.#pending.delete(requestId)) this.#calls.end()
      clock.cancel(timer)
      if (error === undefined) resolve()
      else reject(error)
    }
    const isFetch = request.type === Type.FETCH_SOCKETS
    const limitMs = timeoutMs || (isFetch ? this.#fetchTimeoutMs : TIMEOUT_MS)
    const keyPair = request.type === Type.BROADCAST ? undefined : newKeyPair()
    const publicKey = keyPair?.getPublicKey('base64')
    const pending: Pending = {
      isFetch,
      finished: new Set(),
      expected: undefined,
      pendingAcks: 0,
      keyPair,
      onAnswer,
      end,
    }
    this.#pending.set(requestId, pending)
    this.#calls.begin()
    this.#link.store.then(() => {
      if (this.#pending.has(requestId))
        timer = clock.after(limitMs, () => end(timeoutOf(pending)), { keepAlive: true })
    }, end)
    this.#link
      .sendRequest({ ...request, data: { ...request.data, requestId, publicKey } } as Request)
      .then((servers) => {
        pending.expected = [...servers.keys()]
        endIfComplete(pending)
      }, end)
    return promise
  }

  /** Resolves when no request is in progress, and callers have had a pass of the event loop to act on their answers. */
  async idle(): Promise<void> {
    do {
      await this.#calls.idle()
      await new Promise<void>((resolve) => systemPorts.clock.soon(resolve))
    } while (this.#pending.size > 0)
  }

  failAll(error: Error): void {
    for (const { end } of this.#pending.values()) end(error)
  }

  answered(answer: Answer): void {
    const pending = this.#pending.get(answer.data.requestId!)
    if (pending === undefined) return
    if (answer.type === 'failure')
      return pending.end(new Error(`another server could not send its answer: ${answer.data.reason}`))
    // Open it before it counts, so that a request does not succeed without an answer that cannot be opened.
    const unsealed = unsealAnswer(answer, pending.keyPair)
    if (answer.type === Type.CLIENT_COUNT) pending.pendingAcks += answer.data.clientCount
    if (answer.type !== Type.CLIENT_ANSWER) pending.finished.add(answer.uid)
    else if (pending.finished.has(answer.uid)) pending.pendingAcks--
    // This acknowledgement comes from a server whose count of clients was lost. Ignore it, because it would be counted
    // in place of an acknowledgement that another server has announced.
    else return
    if (answer.absent !== true) pending.onAnswer(unsealed)
    endIfComplete(pending)
  }

  /** Completes each `fetchSockets` that waits only for servers that no longer count as running. Never rejects. */
  async dropDeadServers(): Promise<void> {
    const fetches = [...this.#pending.values()].filter(({ isFetch, expected }) => isFetch && expected)
    const running = fetches.length > 0 ? await this.#link.others().catch(() => undefined) : undefined
    if (running === undefined) return
    for (const pending of fetches) {
      pending.expected = pending.expected!.filter((server) => running.has(server))
      endIfComplete(pending)
    }
  }

  /**
   * Stops waiting for the answer of a server that has closed. If it has announced acknowledgements, the request still
   * waits for them, just as it does when a client disconnects before it acknowledges.
   */
  left(server: string): void {
    for (const pending of this.#pending.values()) {
      pending.finished.add(server)
      endIfComplete(pending)
    }
  }
}

function endIfComplete({ expected, finished, pendingAcks, end }: Pending): void {
  if (pendingAcks === 0 && expected?.every((server) => finished.has(server))) end()
}

function timeoutOf({ expected, finished }: Pending): Error {
  if (expected === undefined) return new Error('timeout reached: the other servers are not known yet')
  const received = expected.filter((server) => finished.has(server)).length
  return new Error(`timeout reached: only ${received} responses received out of ${expected.length}`)
}
