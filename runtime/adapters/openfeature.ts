/** `concord-kv/adapters/openfeature`: a provider for @openfeature/server-sdk that evaluates flags from a mirror. */
import '../../core/base/supported-node.cts'
import type { Store } from '../../core/api/store.ts'
import { Backoff, sleep, withDeadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { systemPorts } from '../system/system-ports.ts'
import { type StoreSource, checkOptions, checkPrefix, checkStore } from './arguments.ts'

/** Options of `flagProvider`. */
export interface FlagProviderOptions {
  /** The beginning of the flags' keys: at most 256 bytes, ending in `/` or `:`. Default `flags/`. */
  readonly prefix?: string | undefined
  /**
   * How long initialization waits for the flags, in ms, 1 to 2^31-1. Default 5000. After that it rejects with `TIMEOUT`; the
   * provider keeps trying, and reports when it is ready.
   */
  readonly timeoutMs?: number | undefined
}

type Handler = (details?: object) => unknown
type Logger = { error(...args: unknown[]): void }
type Flags = Awaited<ReturnType<Store['mirror']>>

interface Resolution<T> {
  readonly value: T
  readonly reason: string
  readonly variant?: string
}

/** A flag in the format of the SDK's in-memory provider. */
interface VariantFlag {
  readonly variants: Readonly<Record<string, unknown>>
  readonly defaultVariant: string
  readonly disabled?: unknown
}

const MAX_TIMEOUT_MS = 2 ** 31 - 1

/** The SDK's interface for the events of a provider. Its own class would make the SDK a dependency. */
class ProviderEvents {
  readonly #handlers = new Map<string, readonly Handler[]>()
  #logger: Logger | undefined

  emit(event: string, details?: object): void {
    for (const handler of this.getHandlers(event)) void this.#call(handler, details)
  }

  addHandler(event: string, handler: (details?: never) => unknown): void {
    this.#handlers.set(event, [...this.getHandlers(event), handler as Handler])
  }

  removeHandler(event: string, handler: (details?: never) => unknown): void {
    const handlers = this.getHandlers(event)
    const at = handlers.lastIndexOf(handler as Handler)
    if (at >= 0) this.#handlers.set(event, handlers.toSpliced(at, 1))
  }

  removeAllHandlers(event?: string): void {
    if (event === undefined) this.#handlers.clear()
    else this.#handlers.delete(event)
  }

  getHandlers(event: string): Handler[] {
    return [...(this.#handlers.get(event) ?? [])]
  }

  setLogger(logger: Logger): this {
    this.#logger = logger
    return this
  }

  async #call(handler: Handler, details: object | undefined): Promise<void> {
    try {
      await handler(details)
    } catch (error) {
      if (this.#logger === undefined) process.emitWarning(error instanceof Error ? error : String(error))
      else this.#logger.error('a handler of a provider event failed', error)
    }
  }
}

class ConcordProvider {
  readonly metadata = { name: 'concord' }
  readonly runsOn = 'server'
  readonly events = new ProviderEvents()
  readonly #db: StoreSource
  readonly #prefix: string
  readonly #timeoutMs: number
  #closed = new AbortController()
  #flags: Flags | undefined

  constructor(db: StoreSource, options: FlagProviderOptions) {
    checkStore(db)
    checkOptions(options, ['prefix'], { timeoutMs: { minimum: 1, maximum: MAX_TIMEOUT_MS } })
    const { prefix = 'flags/', timeoutMs = 5000 } = options
    this.#db = db
    this.#prefix = checkPrefix(prefix)
    this.#timeoutMs = timeoutMs
  }

  async initialize(): Promise<void> {
    this.#closed.abort()
    this.#closed = new AbortController()
    const { signal } = this.#closed
    const loading = this.#load(signal)
    await withDeadline(systemPorts.clock, this.#timeoutMs, loading, (): never => {
      // The SDK initializes a provider only once.
      loading.then(
        () => this.events.emit('PROVIDER_READY'),
        ({ message }: Error) => signal.aborted || this.events.emit('PROVIDER_ERROR', { message }),
      )
      const text = `the flags below ${JSON.stringify(this.#prefix)} were not loaded within ${this.#timeoutMs} ms`
      throw new ConcordError('TIMEOUT', text, { outcome: 'not-applied' })
    })
  }

  /** Closes the mirror, and leaves the store open. */
  async onClose(): Promise<void> {
    this.#closed.abort()
    this.#flags = undefined
  }

  async resolveBooleanEvaluation(flag: string, fallback: boolean): Promise<Resolution<boolean>> {
    return this.#resolve(flag, fallback, 'boolean')
  }

  async resolveStringEvaluation(flag: string, fallback: string): Promise<Resolution<string>> {
    return this.#resolve(flag, fallback, 'string')
  }

  async resolveNumberEvaluation(flag: string, fallback: number): Promise<Resolution<number>> {
    return this.#resolve(flag, fallback, 'number')
  }

  async resolveObjectEvaluation<T>(flag: string, fallback: T): Promise<Resolution<T>> {
    return this.#resolve(flag, fallback, 'object')
  }

  async #load(signal: AbortSignal): Promise<void> {
    const db = await this.#db
    const backoff = new Backoff(200, 5000)
    for (;;) {
      try {
        const flags = await db.mirror({ prefix: this.#prefix, stripPrefix: true, signal })
        signal.throwIfAborted()
        return this.#follow(flags)
      } catch (error) {
        if (!ConcordError.is(error) || !(error.retryable || error.code === 'TIMEOUT')) throw error
      }
      await sleep(systemPorts.clock, backoff.next(), { signal, keepAlive: false })
    }
  }

  #follow(flags: Flags): void {
    const { events } = this
    this.#flags = flags
    flags.on('change', ({ changes }) => {
      events.emit('PROVIDER_CONFIGURATION_CHANGED', { flagsChanged: changes.map(({ key }) => key) })
    })
    flags.on('stale', () => {
      // A mirror that has failed is stale, too: the provider's status remains the error.
      if (flags.error === undefined) events.emit('PROVIDER_STALE')
    })
    flags.on('fresh', () => events.emit('PROVIDER_READY'))
    flags.on('error', ({ message }) => events.emit('PROVIDER_ERROR', { message }))
  }

  #resolve<T>(flag: string, fallback: T, type: 'boolean' | 'string' | 'number' | 'object'): Resolution<T> {
    if (this.#flags === undefined) throw evaluationError('PROVIDER_NOT_READY', 'the flags are not loaded')
    const fail = (code: string, text: string): Error =>
      evaluationError(code, `flag ${JSON.stringify(flag)}: ${text}`)
    let value = this.#flags.get(flag)
    if (value === undefined) throw fail('FLAG_NOT_FOUND', `no such key below ${JSON.stringify(this.#prefix)}`)
    let variant: string | undefined
    if (hasVariants(value)) {
      if (value.disabled === true) return { value: fallback, reason: 'DISABLED' }
      variant = value.defaultVariant
      value = Object.hasOwn(value.variants, variant) ? value.variants[variant] : undefined
      if (value === undefined) throw fail('GENERAL', `it has no variant ${JSON.stringify(variant)}`)
    }
    if (typeof value !== type) throw fail('TYPE_MISMATCH', `found ${typeof value}, expected ${type}`)
    const reason = this.#flags.isStale ? 'STALE' : 'STATIC'
    return { value: value as T, reason, ...(variant !== undefined && { variant }) }
  }
}

/** The SDK turns it into the default value and the `code`; the status of the provider does not change. */
const evaluationError = (code: string, message: string): Error => Object.assign(new Error(message), { code })

function hasVariants(value: unknown): value is VariantFlag {
  const { variants, defaultVariant } = (value ?? {}) as Partial<VariantFlag>
  return typeof defaultVariant === 'string' && typeof variants === 'object' && variants !== null
}

/**
 * A provider for @openfeature/server-sdk: `await OpenFeature.setProviderAndWait(flagProvider(db))`. Needs the plugin
 * `event-stream`. The flag `dark` is the key `flags/dark`, which holds its value or `{ variants, defaultVariant, disabled }`.
 * Evaluations read this process's memory and ignore the evaluation context; objects are frozen.
 *
 * @throws `INVALID_ARGUMENT`, `INVALID_OPTION` - names the argument or option.
 */
export const flagProvider = (db: StoreSource, options: FlagProviderOptions = {}): ConcordProvider =>
  new ConcordProvider(db, options)
