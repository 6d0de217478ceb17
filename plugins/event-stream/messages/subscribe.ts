/**
 * Implements `db.subscribe`, which calls a handler for each message that is published on a channel, or on any channel
 * with a prefix. This code runs in the caller's process.
 *
 * Messages are ordered by revision, the store's counter of writes. `subscribe` asks the node for the current revision
 * before it resolves. Unless the option `after` names another start, the subscription begins after that revision. So it
 * gets the messages that are published after `await db.subscribe(...)`, even if its stream opens a little later.
 *
 * A `Subscriber` queues the messages of one subscription, and runs the handler. It has no stream of its own. It joins a
 * `Hub`, which shares streams from the node among the subscriptions that have the same store and credentials.
 */
import { lifetimeOf } from '../../../engine/helpers/lifetime.ts'
import { ON_STORE_CLOSE, type StoreCloseSource } from '../../../engine/private-interfaces/store-close.ts'
import {
  addAbortListener,
  checkFields,
  invalidArgument,
  type MethodContext,
  optionsCheck,
} from '../../../engine/plugin.ts'
import type { ChannelPattern } from './channel-index.ts'
import { Hub } from './hub.ts'
import { checkChannel, pubsubOf } from './protocol.ts'
import { Subscriber } from './subscriber.ts'
import type { MessageInfo, MessageSubscription, SubscribeOptions } from '../methods.ts'

const checkOptions = optionsCheck({
  rules: {
    after: { minimum: 0, maximum: Number.MAX_SAFE_INTEGER },
    onMissed: 'function',
    onError: 'function',
  },
  others: ['timeoutMs', 'signal', 'token'],
})

export async function subscribe(
  ctx: MethodContext,
  channel: string | { readonly prefix: string },
  handler: (message: unknown, info: MessageInfo) => unknown,
  options: SubscribeOptions = {},
): Promise<MessageSubscription & StoreCloseSource> {
  const pattern = patternOf(channel)
  if (typeof handler !== 'function')
    throw invalidArgument('handler', handler, 'a function', { prefix: 'subscribe' })
  checkOptions(options, 'subscribe')
  ctx.signal.throwIfAborted()
  const { after, onMissed, onError, ...call } = options
  // `call` has the options that any call takes: `timeoutMs`, `signal` and `token`.
  const store = ctx.store.with(call)
  // Get the current revision. This call also checks that the caller may read the channel.
  const newest = await pubsubOf(store).position({
    [pattern.isPrefix ? 'prefix' : 'channel']: pattern.name,
    after,
  })
  // `lifetime` aborts when the store closes, or when the caller's signal aborts.
  const lifetime = lifetimeOf({ ...ctx, store })
  lifetime.signal.throwIfAborted()

  const hub = Hub.of(ctx, store)
  const subscriber = new Subscriber(
    pattern,
    after ?? newest,
    { handler, onMissed, onError, log: ctx.log, clock: ctx.clock, store: ctx },
    hub,
  )
  const close = (): void => subscriber.end()
  addAbortListener(lifetime.signal, close)
  // However the subscription ends, abort `lifetime`. That removes its listeners from the longer-lived signals.
  subscriber.onEnd = () => lifetime.abort()
  hub.add(subscriber, newest)
  return {
    get revision() {
      return subscriber.handledRevision
    },
    get error() {
      return subscriber.error
    },
    close: async () => close(),
    [Symbol.asyncDispose]: async () => close(),
    // Lets an adapter, such as the one for Socket.IO, register work to do in `db.close()` while calls still succeed.
    [ON_STORE_CLOSE]: ctx.onClose,
  }
}

/** Checks the argument `channel`, which is either the name of a channel or `{ prefix }`. */
function patternOf(channel: unknown): ChannelPattern {
  if (typeof channel !== 'object' || channel === null || Array.isArray(channel))
    return { name: checkChannel('subscribe', 'channel', channel), isPrefix: false }
  checkFields(channel, ['prefix'], 'channel', { prefix: 'subscribe' })
  return {
    name: checkChannel('subscribe', 'prefix', (channel as { prefix?: unknown }).prefix),
    isPrefix: true,
  }
}
