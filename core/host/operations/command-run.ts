/** Runs plugin commands and service methods, and reports each as a call of the operation with that name. */
import { AbortError, ConcordError, messageOf } from '../../errors.ts'
import type { BegunCall, CalledVerb } from '../../store/call-events.ts'
import { revisionIn } from '../../store/call-events.ts'
import type { Authorization } from '../context-types.ts'
import type { AnyDefinition } from '../definition.ts'
import type { CommandCall, PluginCommand } from './plugin-command.ts'

/**
 * The verb `backup restore` is reported as the operation `backup.restore`. A verb without an operation may change
 * anything.
 */
export function operationCalledBy(
  { operations }: Pick<AnyDefinition, 'operations'>,
  { name: words }: Pick<PluginCommand, 'name'>,
  { actor, arguments: given }: Pick<CommandCall, 'actor' | 'arguments'>,
): CalledVerb {
  const name = words.replaceAll(' ', '.')
  const { effect = 'cluster', target = [] } = operations?.[name] ?? {}
  const named = target.map((field) => given[field]).filter((found) => typeof found === 'string')
  return { name, effect, actor, target: named.length === 0 ? undefined : named.join(' ') }
}

/** The argument `call` of `Context.asOperation`. */
export interface ServiceCall {
  readonly actor?: string | undefined
  readonly input?: Readonly<Record<string, string>> | undefined
}

/** See `Context.asOperation`. */
export async function runAsOperation<R>(
  definition: Pick<AnyDefinition, 'operations'>,
  name: string,
  { actor, input = {} }: ServiceCall,
  begin: (called: CalledVerb) => BegunCall | undefined,
  work: () => Promise<R>,
): Promise<R> {
  const begun = begin(operationCalledBy(definition, { name }, { actor, arguments: input }))
  try {
    const result = await (begun === undefined ? work() : begun.run(work))
    begun?.ended({ revision: revisionIn(result) })
    return result
  } catch (error) {
    begun?.ended({ error })
    throw error
  }
}

export async function runCommand(
  plugin: string,
  command: PluginCommand,
  call: CommandCall,
  begun: BegunCall | undefined,
  whileAuthorized: Authorization['whileAuthorized'],
): Promise<unknown> {
  try {
    const run = (): unknown => command.run(call)
    const result: unknown = await (begun === undefined ? run() : begun.run(run))
    if (isAsyncIterable(result)) {
      const records = begun === undefined ? result : ofCall(result, begun)
      // Progress belongs to one action, whose caller must learn the outcome: a restore may end that caller's own token.
      const stream = command.progress === undefined ? whileAuthorized(records) : records
      return streamOf(plugin, command.name, stream, begun)
    }
    begun?.ended({ error: undefined, revision: revisionIn(result) })
    return result
  } catch (error) {
    begun?.ended({ error })
    throw commandFailed(plugin, command.name, error)
  }
}

async function* streamOf(
  plugin: string,
  command: string,
  stream: AsyncIterable<unknown>,
  begun: BegunCall | undefined,
) {
  let error: unknown
  let last: unknown
  try {
    for await (last of stream) yield last
  } catch (thrown) {
    error = thrown
    throw commandFailed(plugin, command, thrown)
  } finally {
    begun?.ended({ error, revision: revisionIn(last) })
  }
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

const isAsyncIterable = (found: unknown): found is AsyncIterable<unknown> =>
  typeof found === 'object' && found !== null && Symbol.asyncIterator in found

/** Concord's own errors are passed on unchanged. After any other error the outcome of the command is unknown. */
function commandFailed(plugin: string, command: string, error: unknown): unknown {
  if (ConcordError.is(error) || error instanceof AbortError) return error
  const text = `plugin "${plugin}": the command "${command}" failed: ${messageOf(error)}`
  return new ConcordError('PLUGIN_FAILED', text, {
    outcome: 'unknown',
    cause: error,
    details: { plugin, command },
  })
}
