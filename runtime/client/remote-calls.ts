/**
 * From a checked call to a request: the call's options are sent, except its deadline and its signal, which the client
 * keeps. Transactions are encoded and decoded here for all their callers.
 */
import { copyArgument } from '../../core/codec/copy-argument.ts'
import { type Call, type CallRules, checkCall, checkDefaults } from '../../core/store/call-options.ts'
import { txn } from '../../core/store/key-operations.ts'
import type { StoreDefaults } from '../../core/api/store.ts'
import type { Guard, TxnRequest, TxnResult } from '../../core/api/types.ts'
import { decodeResult, encodeParams } from '../protocol/call-codec.ts'
import type { EndpointClient } from './client.ts'
import type { ClientRequest, Reply } from './request.ts'
import { sendWithFailover } from './failover.ts'
import { SPREAD_METHODS } from './read-spread.ts'
import {
  type ClientTransaction,
  type NodeHello,
  type ReadsFor,
  type RequestHead,
  carriesRecords,
} from '../protocol/messages.ts'
import { traceFields } from './tracing.ts'

const NO_VALUES: readonly unknown[] = []

export interface Sending {
  readonly method: string
  readonly fields?: Readonly<Record<string, unknown>> | undefined
  readonly values?: readonly unknown[] | undefined
  readonly call: Call
  readonly isWrite?: boolean | undefined
  /** Sent to one node only, because it may not be safe to repeat on another. */
  readonly isBound?: boolean | undefined
  /** See `OfferedOperation`. */
  readonly isUrgent?: boolean | undefined
  /** An operation with a deadline of its own. It may run for long, so no other call waits for it. */
  readonly isLong?: boolean | undefined
  /** The field `guard` in the input of a plugin's operation, which the node checks. */
  readonly inputGuard?: unknown
}

/** The call of the user that a `txn` belongs to. */
export interface PartOf {
  readonly turn?: ClientTransaction | undefined
  readonly for?: ReadsFor | undefined
}

/** How a client checks the options of calls, by the hello of its node. */
export function rulesOf(client: EndpointClient, hello: NodeHello): CallRules {
  const { timeoutMs, consistency, callOptions, offPlugins: off } = hello
  const pluginOptions = new Map(Object.entries(callOptions))
  return { nowMs: () => client.nowMs(), timeoutMs, consistency, pluginOptions, off }
}

export class RemoteCalls {
  readonly client: EndpointClient
  readonly rules: CallRules
  readonly defaults: StoreDefaults
  /** Bound of the values of unanswered requests: what the node may queue, and as much again that waits for the connection. */
  readonly #heldBytes: number

  /** @param frameBytes see `NodeHello`. */
  constructor(client: EndpointClient, rules: CallRules, defaults: StoreDefaults, frameBytes: number) {
    this.#heldBytes = 2 * frameBytes
    this.client = client
    this.rules = rules
    this.defaults = defaults
  }

  /** Checks the options as a node does, so that an invalid call is not sent. */
  check(options: object | undefined, allowed: ReadonlySet<string>): Call {
    let call: Call
    try {
      call = checkCall(this.rules, this.defaults, options, allowed)
    } catch (error) {
      return this.#refuse(error)
    }
    // A default may not apply to this call: writes have no option `consistency`.
    return 'consistency' in call.options && !allowed.has('consistency')
      ? withoutOption(call, 'consistency')
      : call
  }

  defaultsWith(changed: StoreDefaults): StoreDefaults {
    try {
      return checkDefaults(this.rules, this.defaults, changed)
    } catch (error) {
      return this.#refuse(error)
    }
  }

  /** The option may belong to a plugin of the next node. A client whose calls are all refused would never connect to it. */
  #refuse(error: unknown): never {
    this.client.learn()
    throw error
  }

  /**
   * The request shares no object with `fields` and `values` once this has returned.
   *
   * @throws `INVALID_VALUE`, `VALUE_TOO_LARGE`, `OVERLOADED` - synchronously.
   */
  send(sending: Sending): Promise<Reply> {
    const { method, fields, values: given = NO_VALUES, call, isWrite = false, isBound = false } = sending
    const { client } = this
    const options = optionsToSend(call, isWrite)
    const trace = traceFields()
    const head: RequestHead = { method, ...(hasObject(fields) ? copyArgument(fields) : fields) }
    // Added in place, because V8 is slow to copy an object into one with more fields.
    if (trace !== undefined) Object.assign(head, trace)
    if (options !== undefined) (head as { options?: RequestHead['options'] }).options = options
    const values = given.length === 0 ? given : client.values.encodeAll(given, carriesRecords(method))
    const { deadlineMs, signal, requestId } = call
    const hasSeveralGuards = isWrite && areSeveral(call.guard, sending.inputGuard)
    const request = {
      head,
      values,
      isWrite,
      isOrdered: isWrite && !isBound && sending.isUrgent !== true && sending.isLong !== true,
      hasRequestId: requestId !== undefined,
      hasSeveralGuards,
      deadlineMs,
      signal,
    }
    if (values.length === 0) return this.#route(request, call, isBound)
    // A burst may have reached the bound, and exceeded it by one request.
    const heldBytes = sending.isUrgent === true ? 2 * this.#heldBytes : this.#heldBytes
    return client.values.holdDuring(values, heldBytes, () => this.#route(request, call, isBound))
  }

  #route(request: ClientRequest, call: Call, isBound: boolean): Promise<Reply> {
    const { client } = this
    const { spread } = client
    if (spread !== undefined && call.consistency === 'eventual' && SPREAD_METHODS.has(request.head.method))
      return spread.send(request)
    const replied = isBound
      ? client.link(request).then((link) => link.send(request))
      : sendWithFailover(client, request)
    if (spread === undefined || !request.isWrite) return replied
    return replied.then((reply) => {
      spread.noteWrite(reply)
      return reply
    })
  }

  /** For an answer without values. */
  async data<R>(sending: Sending): Promise<R> {
    return (await this.send(sending)).head as R
  }

  txn(request: TxnRequest, call: Call, isWrite: boolean, part: PartOf = {}): Promise<TxnResult> {
    const values: unknown[] = []
    const fields = { ...encodeParams(txn, values, [request]), ...part }
    return this.txnAnswer({ method: 'txn', fields, values, call, isWrite })
  }

  /** For any method that answers as a transaction does. */
  async txnAnswer(sending: Sending): Promise<TxnResult> {
    return decodeResult(txn.result, await this.send(sending)) as TxnResult
  }
}

function hasObject(fields: Sending['fields']): boolean {
  for (const name in fields) if (typeof fields[name] === 'object') return true
  return false
}

function areSeveral(guard: Call['guard'], inputGuard: unknown): boolean {
  if (guard === undefined) return false
  const { key, createRevision } = Object(inputGuard ?? guard) as Partial<Guard>
  return guard.outerGuards !== undefined || key !== guard.key || createRevision !== guard.createRevision
}

/** Undefined if there are none. */
function optionsToSend({ options, guard }: Call, isWrite: boolean): RequestHead['options'] {
  // Reads ignore the guard of their store, and earlier versions refuse the option even if it is undefined. COMPAT(wire, 1d2f6fa6)
  const isGuardUnused = options.guard === undefined || (guard !== undefined && !isWrite)
  let sent: Record<string, unknown> | undefined
  for (const name of Object.keys(options)) {
    if (name === 'timeoutMs' || name === 'signal' || (name === 'guard' && isGuardUnused)) continue
    sent ??= {}
    sent[name] = options[name]
  }
  return sent
}

/** The call without one of its options, which is sent in a field of the request instead. */
export function withoutOption(call: Call, name: string): Call {
  const { [name]: _, ...options } = call.options as Record<string, unknown>
  return { ...call, options }
}
