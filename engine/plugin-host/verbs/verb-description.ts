/**
 * Lets the command line run the verbs of a plugin that is installed only on the node. A verb is a subcommand of
 * `concord`, such as `backup create`. A plugin either writes a verb by hand, in its `commands`, or has it derived from
 * the declaration of an operation (a method that the plugin adds to the store).
 *
 * A verb consists of data and functions, and functions cannot be sent to another process. So the node helps in two
 * ways. `describeVerbs` gives the command line the data that it needs to show help and to parse arguments. Later, when
 * the node has run a verb, `formatResult` calls the verb's formatting functions there, and their output is sent along
 * with the result.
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
  /** Whether the verb has a function `text`, which formats a result for people to read. */
  readonly hasText: boolean
  /** Whether the verb has a function `progress`, which turns the records of its stream into lines of progress. */
  readonly hasProgress: boolean
  /**
   * True if code of the plugin has to run in the process of the command line. The description is then not enough, and
   * the command line has to load the plugin.
   */
  readonly needsCode: boolean
  /**
   * Present if the verb is a watch: an endless stream that can be resumed after a lost connection. To resume it, the
   * command line has to call the operation itself. So it gets the operation's name and declaration here, and derives
   * its own copy of the verb from them.
   */
  readonly watch?: { readonly name: string; readonly operation: Omit<Operation, 'run'> } | undefined
}

/**
 * A verb's result, or one record of its stream, together with its formatted forms. `value` is the result or record
 * itself. `text`, `progress` and `exitCode` hold what the verb's functions with these names have returned for it.
 */
export interface FormattedResult {
  readonly value: unknown
  readonly text?: string | undefined
  readonly progress?: string | undefined
  readonly exitCode?: number | undefined
}

/** The output that the user wants. `table` is for people, and only then is the verb's function `text` called. */
export type ResultFormat = 'table' | 'json'

/** Describes all verbs of one plugin, both the hand-written and the derived ones. */
export function describeVerbs(definition: AnyDefinition): VerbDescription[] {
  const watches = Object.entries(definition.operations ?? {}).filter(
    ([, { resumable }]) => resumable === true,
  )
  return commandsOf(definition).map((command) => {
    const { name, summary, arguments: given, options, confirm, isText, takesCommand } = command
    const isWritten = definition.commands?.includes(command) === true
    // `method` and `operation` are undefined unless this verb is a watch.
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
    // A watch always runs in the command line. It needs the plugin's code if it is hand-written, or if it has a
    // function that converts its input or its records.
    //
    // Any other verb needs the code if it is hand-written and has a function that runs in the command line
    // (`runAtClient` or `runStandalone`).
    //
    // A derived verb may have a `runAtClient` too, but that does not count. It guards against a command line whose copy
    // of the plugin has flags that the node's copy would ignore (operation-verb.ts). That cannot happen here, because
    // the flags in this description come from the node itself.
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

/**
 * Calls the verb's formatting functions on its result, and returns a `FormattedResult`. If the result is a stream,
 * returns a stream with one `FormattedResult` for each record.
 */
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
      // Only a final result has an exit code. There are three cases:
      // - A value that is not from a stream is the final result.
      // - In a stream with progress, the final result is the record for which `progress` has returned undefined.
      // - A stream without progress has no final result.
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
