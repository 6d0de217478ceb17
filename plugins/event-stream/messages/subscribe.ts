/** `db.subscribe`: checks the call, fixes the position at which the subscription starts, and adds it to the streams of its caller. */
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
  const { after, onMissed, onError, ...call } = options
  const store = ctx.store.with(call)
  const newest = await pubsubOf(store).position({
    [pattern.isPrefix ? 'prefix' : 'channel']: pattern.name,
    after,
  })
  const lifetime = lifetimeOf({ ...ctx, store })
  lifetime.signal.throwIfAborted()

  const hub = Hub.of(ctx, store)
  const subscriber = new Subscriber(
    pattern,
    after ?? newest,
    { handler, onMissed, onError, log: ctx.log },
    hub,
  )
  const close = (): void => subscriber.end()
  addAbortListener(lifetime.signal, close)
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
    [ON_STORE_CLOSE]: ctx.onClose,
  }
}

function patternOf(given: unknown): ChannelPattern {
  if (typeof given !== 'object' || given === null || Array.isArray(given))
    return { name: checkChannel('subscribe', 'channel', given), isPrefix: false }
  checkFields(given, ['prefix'], 'channel', { prefix: 'subscribe' })
  return { name: checkChannel('subscribe', 'prefix', (given as { prefix?: unknown }).prefix), isPrefix: true }
}
