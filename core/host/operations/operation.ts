/**
 * Operations: what a plugin adds to the store, declared once. From a declaration the host derives the method of the store
 * (`operation-calls.ts`), the HTTP route (`../routes/operation-route.ts`) and the verb of the command line (`../verbs/operation-verb.ts`).
 */
import type { FirstResult } from '../../store/write/first-result.ts'
import type { Access } from '../../api/hook-events.ts'
import type { PluginSpace, ProposeOptions } from '../context-types.ts'
import type { JsonSchema } from '../contract.ts'
import type { CommandArgument, CommandCall, PluginCommand } from '../verbs/plugin-command.ts'
import type { RouteExample, RouteResponse } from '../routes/routes.ts'
import type { Effect, KeyRange, ResultMemory, Scan, ScannedRecord, Touched } from '../../api/operations.ts'
import type { Store } from '../../api/store.ts'
import type { CallOptions, Consistency, Guard, Key, Revision } from '../../api/types.ts'

/**
 * One field of an operation's input: the part of JSON Schema from which a type, a flag of the command line and a
 * parameter of a query follow. A field without `optional` and without `default` is required.
 */
export type Field = {
  /** One line, for `--help`, the API document and errors. */
  readonly description?: string | undefined
  /** The field may be omitted. */
  readonly optional?: true | undefined
  /**
   * Only the application in the node's own process may give the field, such as the path of a file. Calls of clients and
   * plugins that have it reject with `INVALID_ARGUMENT`, and the route and the verb lack it. Needs `optional`.
   */
  readonly isLocal?: true | undefined
} & (
  | {
      readonly type: 'string'
      readonly enum?: readonly string[] | undefined
      readonly minLength?: number | undefined
      readonly default?: string | undefined
    }
  | {
      readonly type: 'number' | 'integer'
      readonly minimum?: number | undefined
      readonly maximum?: number | undefined
      readonly default?: number | undefined
    }
  /** Seconds, more than 0, or from `minimum: 0` on; on the command line `500ms`, `30s`, `5m`, `2h` or `7d`, too. */
  | { readonly type: 'duration'; readonly minimum?: 0 | undefined; readonly default?: number | undefined }
  | { readonly type: 'boolean'; readonly default?: boolean | undefined }
  /** On the command line: several arguments, or one flag with comma-separated items. */
  | {
      readonly type: 'array'
      readonly items:
        | { readonly type: 'string' | 'number' | 'integer' }
        /**
         * An object, which is checked like the input itself; `fields` cannot have `default` or `isLocal`. On the command
         * line: JSON.
         */
        | { readonly type: 'object'; readonly fields: Fields }
    }
  /** Any value that the store can hold; `run` checks it. `schema` describes it in the API document. */
  | { readonly type: 'value'; readonly schema?: JsonSchema | undefined }
)

/** The input of an operation. */
export interface Fields {
  /** By name in camel case, which is the same in every interface. */
  readonly [name: string]: Field
}

interface TypeByName {
  readonly string: string
  readonly number: number
  readonly integer: number
  readonly duration: number
  readonly boolean: boolean
  readonly value: unknown
}

type TypeOf<F> = F extends { readonly enum: readonly (infer E)[] }
  ? E
  : F extends { readonly type: 'array'; readonly items: { readonly type: infer T extends keyof TypeByName } }
    ? readonly TypeByName[T][]
    : F extends { readonly type: infer T extends keyof TypeByName }
      ? TypeByName[T]
      : F extends { readonly items: { readonly fields: infer Inner } }
        ? readonly Full<Inner>[]
        : never

/** Names of the fields that have one of these marks. */
type Marked<F, Mark extends string> = {
  [N in keyof F]: F[N] extends { readonly [M in Mark]: {} } ? N : never
}[keyof F]

type Shape<F, Free extends keyof F> = {
  readonly [N in Exclude<keyof F, Free>]: TypeOf<F[N]>
} & { readonly [N in Free]?: TypeOf<F[N]> | undefined } extends infer S
  ? { readonly [N in keyof S]: S[N] }
  : never

/** The input type for callers. */
export type Written<F> = Shape<F, Marked<F, 'optional'> | Marked<F, 'default'>>
/** The input type for `run`: defaults are filled in. */
export type Full<F> = Shape<F, Marked<F, 'optional'>>

/** One call of an operation, as `run` gets it. `Command` and `Result` are those of the plugin's slice. */
export interface OperationCall<Service = unknown, Command = unknown, Result = unknown> {
  /** What the plugin's `setup` returned. */
  readonly service: Service
  /** The store with the rights of the caller: with the token, deadline, signal and consistency of this call. */
  readonly store: Store
  /**
   * The plugin's own keys, like `ctx.space`, with the deadline, signal and consistency of this call. Only an operation with the
   * effect `read` takes over a caller's `eventual`. Writes carry the caller's actor and rights, like the commands of `propose`.
   */
  readonly space: PluginSpace
  /**
   * Proposes a command to the plugin's slice for the caller, and resolves with what `apply` returned. The command has the
   * `actor`, `requestId`, `guard`, deadline and signal of this call, unless `options` replace them. It is applied only if the caller
   * still has the permissions in `access` at its place in the log; with `access: 'store'` a valid token is enough, and with
   * `'public'` nothing is checked.
   *
   * @throws `UNAUTHORIZED`, `FORBIDDEN` - the caller has lost its permissions; the command was not applied.
   *   `PLUGIN_INVALID` - the plugin has no slice. Also the errors of a write.
   */
  propose<R extends Result = Result>(command: Command, options?: ProposeOptions): Promise<R>
  /**
   * Whether the caller may read this key, or all keys with this prefix, by this node's current state. For results and errors
   * that depend on keys which were not read through `store` or `scan`.
   */
  mayRead(keys: { readonly key: Key } | { readonly prefix: string }): boolean
  /**
   * A stored value as `store.get` would return it to the caller: after the `read` taps of plugins, which may decrypt it, for
   * example. For values from `ctx.changes`.
   *
   * @throws `UNAUTHORIZED`, `FORBIDDEN` - the operation declares no permissions, and the caller may not read the key.
   */
  afterReadHooks(stored: { readonly key: Key; readonly revision: Revision; readonly value: unknown }): unknown
  /**
   * What to write so that the key has a stored value again: like `afterReadHooks`, but without what taps mask. Never give it to the
   * caller. Without `value` it takes the current one, and resolves to undefined if that has another revision.
   *
   * @throws `UNSUPPORTED` - the mask of the plugin `details.plugin` cannot be left out. The errors of `afterReadHooks`.
   */
  beforeWriteHooks(stored: {
    readonly key: Key
    readonly revision: Revision
    readonly value?: unknown
  }): Promise<unknown>
  /** The caller's token: for services that authorize by it, never for a log. */
  readonly token: string | undefined
  /** The caller, if a plugin identified it. */
  readonly actor: string | undefined
  /** If the operation accepts one: to be passed to its single write. */
  readonly requestId: string | undefined
  /** The guard of the call or of its store. Only a write checks it, so a guarded call must not be answered by a read alone. */
  readonly guard: Guard | undefined
  /**
   * The write that an earlier attempt with this `requestId` and input has made: its `revision`, and the `answer` of the slice.
   * Undefined if there is none, or the call has no `requestId`. Call it first in a `run` that reads, checks or invents
   * something before it writes: from then on the write is identified by the input, so a retry may compute another one.
   *
   * @throws the errors of a linearizable read.
   */
  firstResult(): Promise<FirstResult | undefined>
  /**
   * Revision of the store on this node when the method was called: a stream starts later, with its first `next`. A restarted
   * member is at an older revision until it has applied its log again; a `resumable` stream without `after` and `snapshot`
   * then waits for that, and gets the revision at the end of that log.
   */
  readonly calledAt: Revision
  /**
   * Aborts when the caller aborts or disconnects, at the deadline, and when a closing node stops waiting for the call: after
   * `shutdownMs`, or 1 s for a read. For a stream also when its
   * caller has lost its permissions.
   */
  readonly signal: AbortSignal
  /**
   * Scans a consistent view of the keys, in the order of their bytes, without blocking the event loop. `pick` gets each
   * record that the caller may read; its result is kept unless it is undefined. For operations that read many keys and
   * return few. Rejects with the errors of `store.entries`.
   */
  scan<T>(range: KeyRange, pick: (record: ScannedRecord) => T | undefined): Scan<T>
  /** For results that may be large: counts them against the read budget of the node, and waits for room in it. */
  readonly memory: ResultMemory
  /**
   * For long computations: `await call.pause()` from time to time yields to the event loop once this call has occupied it
   * for 5 ms. Returns undefined before that.
   */
  pause(): Promise<void> | undefined
  /**
   * Says that the next write through `store`, `space` or `propose` is the last one of this call, unless a conflict makes `run`
   * repeat it. Once it is proposed, only the calls that overlap this one still wait for it. Has no effect without `touches`.
   */
  readonly nextWriteIsLast: () => void
}

type Order = 'exclusive' | 'pipelined' | 'grouped'

/**
 * The permissions that a caller needs; a function returns those for an input. `store`: only those that `call.store`
 * checks.
 */
export type OperationAccess<Input> =
  | 'public'
  | 'store'
  | readonly Access[]
  | ((input: Input) => readonly Access[])

/** Changes to the verb that is derived from the declaration. */
export interface OperationVerb extends Pick<PluginCommand, 'confirm' | 'text' | 'exitCode'> {
  /** The words after `concord`. Default: the operation's name, `tokens.create` as `tokens create`. */
  readonly name?: string | undefined
  /** One line of `--help`. Default: the operation's summary. */
  readonly summary?: string | undefined
  /**
   * Fields that are positional arguments, in order. Default: the required ones. The others are flags. For a field that has
   * a special form on the command line, declare an argument with the name of the field.
   */
  readonly arguments?: readonly (string | CommandArgument)[] | undefined
  /**
   * Converts the fields that have a special form on the command line, such as `read:app/` for a grant. The others are parsed
   * as declared. Runs on the node, and may throw a `ConcordError`.
   */
  readonly input?: ((typed: Pick<CommandCall, 'arguments' | 'options'>) => object) | undefined
  /**
   * Selects what the command prints of the result, or of each record of a stream. Default: all of it. Throw a
   * `ConcordError` to make the command fail, for example when there was nothing to remove.
   */
  readonly show?: ((result: never, input: never) => unknown) | undefined
}

/** Changes to the route that is derived from the declaration. */
export interface OperationRoute {
  /** Default: `GET` for an operation that reads and has no `array` or `value` in its input, else `POST`. */
  readonly method?: 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE' | undefined
  /** Below `/api/v1`. Default: the operation's name. May contain fields: `/tokens/:id`. */
  readonly path?: string | undefined
  /** Fields that are query parameters although the method has a body. Default: none. */
  readonly query?: readonly string[] | undefined
  /** The heading in the API document. Default: the plugin's name. */
  readonly tag?: string | undefined
  /** Responses by status, in addition to those of every route. The one for 200 may describe the result further. */
  readonly responses?: Readonly<Record<number, RouteResponse>> | undefined
  /** Calls that the tests of the plugin make. */
  readonly examples?: readonly RouteExample[] | undefined
}

/** The argument of `operation`. */
export interface OperationDeclaration<F extends Fields, Input> {
  /** One line, for `--help` and the API document. */
  readonly summary: string
  /** Default: there is no input. */
  readonly input?: F | undefined
  /** The permissions that auth checks, in every interface. */
  readonly access: OperationAccess<Input>
  /**
   * `run` changes nothing except through `call.store`, `call.space` and `call.propose`. The permissions are then confirmed by its
   * first write or linearizable read, or else before its caller is answered, so a token adds no round trip. `run` may start for
   * a token that was just revoked. Not for a stream. Default: a call with a token first waits for a `strong` read.
   */
  readonly isStoreOnly?: true | undefined
  /**
   * Whether a call may change something: keys (`write`), or the cluster. Determines the outcome after a lost response, and
   * whether a client with several endpoints may retry at another one.
   */
  readonly effect: Effect
  /**
   * The operation changes replicated data without a `write` or `delete` permission, as changes of tokens and indexes do.
   * A policy that refuses writes, such as `failClosed` of the audit log, refuses it too. Default false.
   */
  readonly isAdminChange?: true | undefined
  /**
   * For an operation that is added to a published plugin. If another plugin on the node has an operation or a method of this
   * name, this one is left out; if it has the verb or the route, only that is. Default: the node does not start.
   */
  readonly isFallback?: true | undefined
  /**
   * Which calls it passes, of those that wait in its client or for the node's limit on requests. `all` is for a call that keeps
   * something, like the renewal of a lock. `reads` is for one that frees something, like the release of a lock: it stays
   * behind the earlier writes of its client. Only for operations with a small input that do not wait for other callers.
   * Default: none.
   */
  readonly passes?: 'all' | 'reads' | undefined
  /**
   * All that a call with the effect `write` reads or writes. Two calls overlap if one writes what the other touches. `run` starts
   * when the caller's earlier writes that overlap it are applied. Its writes follow all earlier ones, and later ones wait for its
   * end, or for the write after `call.nextWriteIsLast()`. After about 1 s only those that overlap it still wait. Refused together
   * with `timeoutMs`, `stream` and `passes: 'all'`, which are not ordered. No write waits for a call whose input has `dryRun: true`.
   *
   * Default: everything, so calls run one after the other, and the caller's later writes wait for them. An operation without
   * `order` and `passes` then loses its order once it has delayed a write for 1 s.
   */
  readonly touches?: ((input: Input) => readonly Touched[]) | undefined
  /**
   * Changes how a call with the effect `write` is ordered; a function chooses by the input. Calls keep their order in a backlog.
   * - `exclusive`: `run` starts when the earlier writes that overlap it are applied. Once it has run for about 1 s, no write waits for it.
   * - `pipelined`: later writes wait only for those that `run` begins before its first `await`, so concurrent calls are batched,
   *   also on one key. Its reads may miss earlier writes.
   * - `grouped`: like `exclusive`, but consecutive calls of this operation run together. For a plugin that
   *   queues and batches them itself. It cannot have `touches`.
   *
   * Default: `pipelined` with `passes`; otherwise see `touches`.
   */
  readonly order?: Order | ((input: Input) => Exclude<Order, 'grouped'> | undefined) | undefined
  /**
   * The string fields of the input that identify the object of a call: the id of a token, the name of a role. They appear in
   * telemetry and in the audit log, so they must contain neither a value nor a secret. The `id` of the result, if there is
   * one, is added: it names what the call has created. A function makes the text itself, from an input that is not validated
   * yet; it must not throw. Default: none.
   */
  readonly target?:
    | readonly (keyof F & string)[]
    | ((input: Readonly<Record<string, unknown>>) => string)
    | undefined
  /**
   * Whether this call is one of several that make up one action, and not the last of them. `call.finished` reports that, and
   * the audit log has no entry for the call unless it fails. Default: never.
   */
  readonly isPart?: ((input: Input) => boolean) | undefined
  /**
   * Whether this call only counts a request against a rate limit. `call.finished` reports that, and the audit log treats the call
   * as a read unless it fails or is refused. Its writes of keys are still logged. Default: never.
   */
  readonly isCount?: ((input: Input) => boolean) | undefined
  /**
   * Whether this result refuses the caller, as that of a rate limit can; it must not throw. `call.finished` reports that, and the
   * audit log has entries for only 20 such calls a second. Default: never.
   */
  readonly isRefusal?: ((result: never) => boolean) | undefined
  /**
   * Declares that the operation only renews a lease, and returns whether this result has kept it; it must not throw. The audit log
   * treats such a call, and the changes that the operation makes, as reads: by default they have no entry.
   */
  readonly isRenewed?: ((result: never) => boolean) | undefined
  /**
   * Callers may pass a `requestId`, and `run` passes `call.requestId` to its single write, so that a retry of the same call
   * changes nothing. Default: the option is refused.
   */
  readonly requestId?: true | undefined
  /**
   * With the effect `write`, callers may pass a `guard`, which every write through `call.store`, `call.space` and `call.propose`
   * carries. Set `false` if `run` makes its change in another way: a call with a guard is then refused.
   */
  readonly guard?: false | undefined
  /** Timeout in ms of calls for which neither the call nor its store sets one. Default: `timeoutMs` of the config. */
  readonly timeoutMs?: number | undefined
  /**
   * Refuses input with a field that is undefined, at any depth, before anything is sent. Default: an undefined field counts
   * as omitted. For input that selects records: a condition that gets lost would select more. `except` names fields that may be
   * undefined, because they select nothing.
   */
  readonly strict?: true | { readonly except: readonly string[] } | undefined
  /**
   * An endless stream, which only its reader ends. Clients resume it after the loss of a connection or a node, and the
   * command line can run a command for each record. Its input has two optional integers: `after`, the revision after which it
   * continues, and `heartbeatMs`, the time without a record after which it sends one with `leaderlessMs`: for how long the
   * node has had no leader, in ms. Each record has a `revision`. The parts of a snapshot have `snapshot: 'begin'`, `'part'` or
   * `'end'`; the stream can be resumed only after the `'end'`.
   */
  readonly resumable?: true | undefined
  /** Schema of the result, or of each record of a stream, for the API document. Default: anything, or nothing. */
  readonly result?: JsonSchema | undefined
  /** False: the operation has no verb. */
  readonly verb?: OperationVerb | false | undefined
  /** False: the operation has no route. */
  readonly route?: OperationRoute | false | undefined
}

/** A declared operation. `Input` is the type for callers, `Result` the type that the method returns. */
export interface Operation<Input = never, Result = unknown, in Service = never> extends OperationDeclaration<
  Fields,
  never
> {
  /** It returns a stream of records. */
  readonly stream?: boolean | undefined
  /** Carries out a call, on the node that received it. */
  readonly run: (call: OperationCall<Service>, input: never) => unknown
  /** For types only; does not exist at run time. */
  readonly '~types'?: (input: Input) => Result
}

/** Options of every call of an operation, in addition to its input. */
export interface OperationOptions extends CallOptions {
  /** Consistency of the reads that the operation makes. */
  readonly consistency?: Consistency | undefined
  /** Makes a retry of the same call safe, if the operation accepts a request id. */
  readonly requestId?: string | undefined
  /** The guard of each write that the operation makes, if its effect is `write`. */
  readonly guard?: Guard | undefined
}

/** The method of a declared operation: `interface StoreOperations { hello: MethodOf<typeof hello> }`. */
export type MethodOf<O> =
  O extends Operation<infer Input, infer Result, never>
    ? {} extends Input
      ? (input?: Input & OperationOptions) => Result
      : (input: Input & OperationOptions) => Result
    : never

/** `operation` for one plugin, as a function in its `operations` gets it: `run` needs no annotations. */
export interface DeclareOperation<Service, Command, Result> {
  <const F extends Fields = {}, R = unknown>(
    declared: OperationDeclaration<F, Full<F>> & {
      readonly stream: true
      readonly run: (
        call: OperationCall<Service, Command, Result>,
        input: Full<F>,
      ) => AsyncIterable<R> | Promise<AsyncIterable<R>>
    },
  ): Operation<Written<F>, AsyncIterableIterator<R> & AsyncDisposable>
  <const F extends Fields = {}, R = unknown>(
    declared: OperationDeclaration<F, Full<F>> & {
      readonly stream?: false | undefined
      readonly run: (call: OperationCall<Service, Command, Result>, input: Full<F>) => R
    },
  ): Operation<Written<F>, Promise<Awaited<R>>>
}

/**
 * Declares an operation whose result is a stream: `run` is an async generator, or returns another async iterable. If it
 * returns a promise, it can refuse the call before the stream begins, and HTTP can still send an error status.
 */
export function operation<
  const F extends Fields = {},
  R = unknown,
  S = unknown,
  Command = unknown,
  Result = unknown,
>(
  declared: OperationDeclaration<F, Full<F>> & {
    readonly stream: true
    readonly run: (
      call: OperationCall<S, Command, Result>,
      input: Full<F>,
    ) => AsyncIterable<R> | Promise<AsyncIterable<R>>
  },
): Operation<Written<F>, AsyncIterableIterator<R> & AsyncDisposable, S>
/**
 * Declares an operation once for the store on nodes and in clients, for HTTP and for the command line. Call it without type
 * arguments.
 */
export function operation<
  const F extends Fields = {},
  R = unknown,
  S = unknown,
  Command = unknown,
  Result = unknown,
>(
  declared: OperationDeclaration<F, Full<F>> & {
    readonly stream?: false | undefined
    readonly run: (call: OperationCall<S, Command, Result>, input: Full<F>) => R
  },
): Operation<Written<F>, Promise<Awaited<R>>, S>
export function operation(declared: object): object {
  return Object.freeze({ ...declared })
}

/** `dryRun` as `dry-run`. */
export const kebab = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)

/** Whether callers have to pass the field. */
export const isRequired = (field: Field): boolean =>
  field.optional !== true && !('default' in field && field.default !== undefined)

/** The object of a call, by the operation's `target`. Ignores fields that are not strings: the input is not validated yet. */
export function targetIn(
  target: NonNullable<Operation['target']>,
  fields: Readonly<Record<string, unknown>>,
): string | undefined {
  if (typeof target === 'function') return target(fields) || undefined
  const found = target.map((name) => fields[name]).filter((field) => typeof field === 'string')
  return found.length === 0 ? undefined : found.join(' ')
}

/** The fields that callers in other processes may give. */
export const remoteFields = (fields: Fields = {}): Fields =>
  Object.fromEntries(Object.entries(fields).filter(([, field]) => field.isLocal !== true))
