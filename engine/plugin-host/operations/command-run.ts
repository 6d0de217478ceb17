/** Runs commands, routes and service methods of plugins, and reports each as a call of the operation with that name. */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { closable } from '../../helpers/close-source.ts'
import { isAsyncIterable } from '../../../core/base/guards.ts'
import { AbortError, ConcordError, messageOf } from '../../../core/errors.ts'
import { type BegunCall, type CalledVerb, revisionIn } from '../../calls/call-events.ts'
import type { Authorization } from '../context-types.ts'
import type { AnyDefinition } from '../definition.ts'
import { invalid, isNonArrayObject } from '../definition-checks.ts'
import { type Operation, remoteFields, targetIn } from './operation.ts'
import { checkDefined, checkInput, toleratedFields } from './operation-input.ts'
import type { CommandCall, PluginCommand } from '../verbs/plugin-command.ts'
import type { Route } from '../routes/routes.ts'

/**
 * The verb `backup restore` is reported as the operation `backup.restore`. A verb without an operation may change
 * anything.
 */
export function operationCalledBy(
  { operations }: Pick<AnyDefinition, 'operations'>,
  { name: words }: Pick<PluginCommand, 'name'>,
  { actor, arguments: given }: Pick<CommandCall, 'actor'> & { readonly arguments: Record<string, unknown> },
): CalledVerb {
  const name = words.replaceAll(' ', '.')
  const { effect = 'cluster', target = [] } = operations?.[name] ?? {}
  return { name, effect, actor, target: targetIn(target, given) }
}

/** The argument `call` of `Context.asOperation`. */
export interface ServiceCall {
  readonly actor?: string | undefined
  readonly input?: Readonly<Record<string, string>> | undefined
  readonly given?: unknown
}

type Begin = (called: CalledVerb) => BegunCall | undefined

/** Reports the end of a call, and resolves when its caller may get the answer. */
async function endReported(
  begun: BegunCall | undefined,
  how: Parameters<BegunCall['ended']>[0],
): Promise<void> {
  begun?.ended(how)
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

/** See `Context.asOperation`. */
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
function checkGiven(name: string, operation: Pick<Operation, 'input' | 'strict'>, given: unknown): void {
  if (!isNonArrayObject(given)) throw invalidArgument(name, given, 'an object')
  checkInput(name, remoteFields(operation.input), given)
  const tolerated = toleratedFields(operation)
  for (const field in given) if (tolerated?.includes(field) === false) checkDefined(name, field, given[field])
}

/**
 * The route, with a handler that emits the events of the operation that the route names.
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
  const records = begun === undefined ? closable(result) : ofCall(closable(result), begun)
  // Progress belongs to one action, whose caller must learn the outcome: a restore may end that caller's own token.
  const stream = command.progress === undefined ? whileAuthorized(records) : records
  return streamOf(plugin, command, stream, begun, call.signal)
}

/**
 * Ends the call together with the stream. Not a generator, whose `return` would do nothing before the first record is
 * requested, and would wait for a record that may never come.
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
  const lacksResult = (): boolean =>
    command.progress !== undefined && (last === undefined || command.progress(last as never) !== undefined)
  const take = async (
    ask: (source: AsyncIterator<unknown>) => Promise<IteratorResult<unknown>>,
  ): Promise<IteratorResult<unknown>> => {
    try {
      const result = await ask((records ??= stream[Symbol.asyncIterator]()))
      if (result.done !== true) last = result.value
      // Reports the call as aborted if the client closed the stream unread, or got progress but no result.
      else await end(isClosed && (!isStarted || lacksResult()) ? aborted() : undefined)
      return result
    } catch (error) {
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

/** A generator runs in the async context of the reader that requests a record; this one runs in that of its call. */
const ofCall = (stream: AsyncIterable<unknown>, { run }: BegunCall): AsyncIterable<unknown> => ({
  [Symbol.asyncIterator]() {
    const records = stream[Symbol.asyncIterator]()
    return {
      next: () => run(() => records.next()),
      return: () => run(async () => records.return?.() ?? { done: true, value: undefined }),
    }
  },
})

/** Concord's own errors are passed on unchanged. After any other error the outcome of the command is unknown. */
export function commandFailed(plugin: string, command: string, error: unknown): unknown {
  if (ConcordError.is(error) || error instanceof AbortError) return error
  const text = `plugin "${plugin}": the command "${command}" failed: ${messageOf(error)}`
  return new ConcordError('PLUGIN_FAILED', text, {
    outcome: 'unknown',
    cause: error,
    details: { plugin, command },
  })
}
