/**
 * Makes the work of plugins visible in metrics, traces and the audit log, even if it does not go through an operation.
 * An operation is a method that a plugin adds to the store, and its calls are reported automatically. But a plugin can
 * also be reached in three other ways, which this file runs and reports as if an operation had been called:
 * - a command, or "verb", which is a subcommand of the `concord` program (`runCommand`);
 * - an HTTP route with a handler of its own (`reportedRoute`);
 * - a method of the plugin's service, which is the object that its `setup` returned (`runAsOperation`).
 *
 * Each follows the same steps:
 * 1. The start of the call is reported. This yields `begun`, a `BegunCall`, or undefined if the call is not being
 *    reported.
 * 2. The work runs inside `begun.run`, so that it belongs to the call's trace.
 * 3. `begun.ended` reports the error or the outcome, such as the revision (the sequence number) of a write. If a
 *    command returns a stream, this step waits until the stream ends.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { closable } from '../../helpers/close-source.ts'
import { isAsyncIterable, isOptionsObject } from '../../../core/base/guards.ts'
import { AbortError, ConcordError, messageOf } from '../../../core/errors.ts'
import type { BegunCall } from '../../calls/store/call-events.ts'
import { type CalledVerb, revisionIn, scopeOf } from '../../calls/options/call-record.ts'
import type { Authorization } from '../context-types.ts'
import type { AnyDefinition } from '../definition.ts'
import { invalid } from '../definition-checks.ts'
import { type Operation, targetIn } from './operation.ts'
import { remoteFields } from './input-fields.ts'
import { checkDefined, checkInput, toleratedFields } from './operation-input.ts'
import type { CommandCall, PluginCommand } from '../verbs/plugin-command.ts'
import type { Route } from '../routes/routes.ts'

/**
 * Describes a call for its report. The command `backup restore` is reported as the operation `backup.restore`. The
 * report also has two fields from the plugin's declaration of that operation, if there is one:
 * - `effect` says what the call may change. It defaults to the widest effect, `cluster`.
 * - `target` says what the call acts on, such as the id of a token. It is taken from the call's arguments.
 *
 * A command's flags `--dry-run` and `--prefix` are reported like the operation's input fields of those names.
 */
export function operationCalledBy(
  { operations }: Pick<AnyDefinition, 'operations'>,
  { name: words }: Pick<PluginCommand, 'name'>,
  call: Pick<CommandCall, 'actor'> & {
    readonly arguments: Record<string, unknown>
    readonly options?: Readonly<Record<string, unknown>>
  },
): CalledVerb {
  const name = words.replaceAll(' ', '.')
  const { actor, arguments: args, options = {} } = call
  const { effect = 'cluster', target = [], isAdminChange } = operations?.[name] ?? {}
  const scope = scopeOf({ isAdminChange }, { dryRun: options['dry-run'], prefix: options['prefix'], ...args })
  return { name, effect, actor, target: targetIn(target, args), ...scope }
}

/** The argument `call` of `Context.asOperation`. */
export interface ServiceCall {
  /** The name of the caller, for the report. */
  readonly actor?: string | undefined
  /** The input fields that say what the call is about. They are reported, but not checked. */
  readonly input?: Readonly<Record<string, string>> | undefined
  /** The whole input, instead of `input`. It is checked against the operation's declared fields. */
  readonly given?: unknown
}

/** Reports the start of a call. */
type Begin = (called: CalledVerb) => BegunCall | undefined

/**
 * Reports the end of a call, and resolves when its caller may get the answer. A plugin such as the audit log can delay
 * the answer (`hold`) until it has dealt with the report.
 */
async function endReported(
  begun: BegunCall | undefined,
  outcome: Parameters<BegunCall['ended']>[0],
): Promise<void> {
  begun?.ended(outcome)
  await begun?.hold?.(Promise.resolve())
}

/** Runs `work` in the context of the call, and ends the call if `work` fails. */
async function runReported<R>(begun: BegunCall | undefined, work: () => R): Promise<Awaited<R>> {
  try {
    return await (begun === undefined ? work() : begun.run(work))
  } catch (error) {
    await endReported(begun, { error })
    throw error
  }
}

/** Implements `ctx.asOperation`: runs `work` for a method of a service, and reports it as the operation `name`. */
export async function runAsOperation<R>(
  definition: Pick<AnyDefinition, 'operations'>,
  name: string,
  call: ServiceCall,
  begin: Begin,
  work: () => Promise<R>,
): Promise<R> {
  const operation = definition.operations?.[name]
  const input = Object(call.given ?? call.input) as Readonly<Record<string, unknown>>
  const called = operationCalledBy(definition, { name }, { actor: call.actor, arguments: input })
  // An operation with `isAdminChange` changes data such as tokens or indexes. For such a call, `toAdmit` asks that the
  // plugins' `authorize` hooks run, so that they can refuse it. For example, the audit log can refuse changes while it
  // is failing.
  const toAdmit = operation?.isAdminChange && { isDryRun: input['dryRun'] === true }
  const begun = begin({ ...called, toAdmit })
  const result = await runReported(begun, () => {
    if ('given' in call) checkGiven(name, operation ?? {}, call.given)
    return work()
  })
  await endReported(begun, { revision: revisionIn(result), result })
  return result
}

/** Checks the input of a service's method as the operation checks its own. @throws `INVALID_ARGUMENT` */
function checkGiven(name: string, operation: Pick<Operation, 'input' | 'strict'>, input: unknown): void {
  if (!isOptionsObject(input)) throw invalidArgument(name, input, 'an object')
  checkInput(name, remoteFields(operation.input), input)
  // A field that is undefined normally counts as omitted. An operation that declares `strict` refuses it instead,
  // unless it is listed in `tolerated`. For other operations `tolerated` is undefined, and nothing is checked.
  const tolerated = toleratedFields(operation)
  for (const field in input) if (tolerated?.includes(field) === false) checkDefined(name, field, input[field])
}

/**
 * Wraps the route's handler, so that each request is reported as a call of the operation named in `route.operation`. A
 * route that names no operation is returned unchanged.
 *
 * @throws `PLUGIN_INVALID` - the plugin has no operation of that name.
 */
export function reportedRoute(definition: AnyDefinition, route: Route, begin: Begin): Route {
  const { operation: name, method, path } = route
  if (name === undefined) return route
  if (!Object.hasOwn(definition.operations ?? {}, name))
    throw invalid(
      definition.name,
      `route ${method} ${path}: operation`,
      name,
      'the name of one of its operations',
    )
  return {
    ...route,
    handle: async (call) => {
      const begun = begin(
        operationCalledBy(definition, { name }, { actor: call.actor, arguments: call.params }),
      )
      const result = await runReported(begun, () => route.handle(call))
      await endReported(begun, {})
      return result
    },
  }
}

/**
 * Runs a command whose start has already been reported, and resolves with its result or its stream of records.
 *
 * @param whileAuthorized wraps a stream so that it ends when the caller loses its permissions.
 */
export async function runCommand(
  plugin: string,
  command: PluginCommand,
  call: CommandCall,
  begun: BegunCall | undefined,
  whileAuthorized: Authorization['whileAuthorized'],
): Promise<unknown> {
  const result = await runReported(begun, () => command.run(call)).catch((error: unknown) => {
    throw commandFailed(plugin, command.name, error)
  })
  if (!isAsyncIterable(result)) {
    await endReported(begun, { revision: revisionIn(result) })
    return result
  }
  // `closable` makes sure that `return()` closes a Node.js stream, even one that has not been read yet.
  const records = begun === undefined ? closable(result) : inCallContext(closable(result), begun)
  // A command with `progress` streams the progress of one action, and then its result. That stream is not cut off when
  // the caller loses its permissions, because the caller must learn the outcome. For example, restoring a backup may
  // remove the caller's own token.
  const stream = command.progress === undefined ? whileAuthorized(records) : records
  return streamOf(plugin, command, stream, begun, call.signal)
}

/**
 * Wraps a command's stream, so that the end of the call is reported once, when the stream ends, fails or is closed.
 *
 * The iterator is written by hand, because a generator handles `return()` badly in two cases:
 * - Before the first `next()`, the generator would run none of its code, and so report nothing.
 * - During a `next()`, the generator would first wait for a record that may never come.
 */
function streamOf(
  plugin: string,
  command: PluginCommand,
  stream: AsyncIterable<unknown>,
  begun: BegunCall | undefined,
  signal: AbortSignal,
): AsyncIterable<unknown> {
  let records: AsyncIterator<unknown> | undefined
  let isStarted = false
  let isClosed = false
  let last: unknown
  let openCall = begun
  const end = (error: unknown): Promise<void> => {
    const ending = openCall
    openCall = undefined
    return endReported(ending, { error, revision: revisionIn(last) })
  }
  const aborted = (): AbortError => new AbortError(signal.reason, 'unknown')
  // `command.progress` returns a line of text for a progress record, and undefined for the final result.
  const lacksResult = (): boolean =>
    command.progress !== undefined && (last === undefined || command.progress(last as never) !== undefined)
  // Makes one `next()` or `return()` call on the command's stream, and ends the call if the stream is over.
  const take = async (
    ask: (source: AsyncIterator<unknown>) => Promise<IteratorResult<unknown>>,
  ): Promise<IteratorResult<unknown>> => {
    try {
      const result = await ask((records ??= stream[Symbol.asyncIterator]()))
      if (result.done !== true) last = result.value
      // The stream is over. That counts as an abort if the client closed it before the first read, or before the final
      // result of a command with `progress`.
      else await end(isClosed && (!isStarted || lacksResult()) ? aborted() : undefined)
      return result
    } catch (error) {
      // A command that is aborted may throw `signal.reason`, which can be any value. Report that as an `AbortError`. A
      // `ConcordError` is always reported as it is.
      await end(signal.aborted && error === signal.reason && !ConcordError.is(error) ? aborted() : error)
      throw commandFailed(plugin, command.name, error)
    }
  }
  const iterator: AsyncIterator<unknown> = {
    next() {
      isStarted = true
      return take((source) => source.next())
    },
    return() {
      isClosed = true
      return take(async (source) => {
        await source.return?.()
        return { done: true, value: undefined }
      })
    },
  }
  return { [Symbol.asyncIterator]: () => iterator }
}

/**
 * Wraps a stream so that producing its records belongs to the call's trace. The body of a generator would otherwise run
 * in the async context of whoever asks for the next record.
 */
const inCallContext = (stream: AsyncIterable<unknown>, { run }: BegunCall): AsyncIterable<unknown> => ({
  [Symbol.asyncIterator]() {
    const records = stream[Symbol.asyncIterator]()
    return {
      next: () => run(() => records.next()),
      return: () => run(async () => records.return?.() ?? { done: true, value: undefined }),
    }
  },
})

/**
 * Returns the error that the caller of a failed command gets. Concord's own errors are passed on unchanged. Any other
 * error becomes `PLUGIN_FAILED` with the outcome `unknown`, because the command may have done part of its work.
 */
export function commandFailed(plugin: string, command: string, error: unknown): unknown {
  if (ConcordError.is(error) || error instanceof AbortError) return error
  const text = `plugin "${plugin}": the command "${command}" failed: ${messageOf(error)}`
  return new ConcordError('PLUGIN_FAILED', text, {
    outcome: 'unknown',
    cause: error,
    details: { plugin, command },
  })
}
