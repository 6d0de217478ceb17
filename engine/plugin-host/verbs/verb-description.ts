/**
 * Verbs for a command line that lacks the code of their plugin. The node describes them as data, and calls the functions
 * that format their results.
 */
import { derivedStream } from '../../helpers/derived-stream.ts'
import { isAsyncIterable } from '../../../core/base/guards.ts'
import type { AnyDefinition } from '../definition.ts'
import { commandFailed } from '../operations/command-run.ts'
import type { Operation } from '../operations/operation.ts'
import { commandsOf, verbName } from './operation-verb.ts'
import type { PluginCommand } from './plugin-command.ts'

/** A verb without its functions. */
export interface VerbDescription extends Pick<
  PluginCommand,
  'name' | 'summary' | 'arguments' | 'options' | 'confirm' | 'isText' | 'takesCommand'
> {
  readonly plugin: string
  readonly hasText: boolean
  readonly hasProgress: boolean
  /** It runs code of the plugin in the process of the command line. */
  readonly needsCode: boolean
  /** Of a resumable stream, which the client has to open itself: its operation, from which the verb is derived again. */
  readonly watch?: { readonly name: string; readonly operation: Omit<Operation, 'run'> } | undefined
}

/** A result, or a record of a stream, with what the functions of its verb return for it. */
export interface FormattedResult {
  readonly value: unknown
  readonly text?: string | undefined
  readonly progress?: string | undefined
  readonly exitCode?: number | undefined
}

/** `table`: for people, with `text`. */
export type ResultFormat = 'table' | 'json'

export function describeVerbs(definition: AnyDefinition): VerbDescription[] {
  const watches = Object.entries(definition.operations ?? {}).filter(
    ([, { resumable }]) => resumable === true,
  )
  return commandsOf(definition).map((command) => {
    const { name, summary, arguments: given, options, confirm, isText, takesCommand } = command
    const isWritten = definition.commands?.includes(command) === true
    const [method, operation] = watches.find((watch) => verbName(...watch) === name) ?? []
    const { input: convert, show, arguments: placed } = operation?.verb || {}
    const watch = operation && {
      name: method!,
      operation: {
        summary,
        access: 'store',
        effect: operation.effect,
        input: operation.input,
        stream: true,
        verb: { name, arguments: placed },
      } as const,
    }
    // A derived verb has `runAtClient` only against flags that the node lacks, and these flags are the node's own.
    const needsCode = watch
      ? isWritten || (convert ?? show) !== undefined
      : isWritten && (command.runAtClient !== undefined || command.runStandalone !== undefined)
    const marks = {
      hasText: command.text !== undefined,
      hasProgress: command.progress !== undefined,
      needsCode,
    }
    return {
      plugin: definition.name,
      name,
      summary,
      arguments: given,
      options,
      confirm,
      isText,
      takesCommand,
      ...marks,
      watch,
    }
  })
}

/** A `FormattedResult`, or a stream of them. */
export function formatResult(
  plugin: string,
  command: PluginCommand,
  result: unknown,
  format: ResultFormat,
): unknown {
  const formatted = (value: unknown, isRecord: boolean): FormattedResult => {
    try {
      const progress = isRecord ? command.progress?.(value as never) : undefined
      if (progress !== undefined) return { value, progress }
      const isResult = !isRecord || command.progress !== undefined
      const text = format === 'table' && value !== undefined ? command.text?.(value as never) : undefined
      return { value, text, exitCode: isResult ? command.exitCode?.(value) : undefined }
    } catch (error) {
      throw commandFailed(plugin, command.name, error)
    }
  }
  if (!isAsyncIterable(result)) return formatted(result, false)
  return derivedStream(result, async function* (records) {
    for await (const record of records) yield formatted(record, true)
  })
}
