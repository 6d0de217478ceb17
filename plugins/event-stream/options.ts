/** Options in the config under `plugins.event-stream`. */
import { optionsSchema } from '../../core/plugin.ts'

/** Maximum length of a prefix of `keep`. Part of the stored format. */
export const MAX_PREFIX_CHARACTERS = 200

export interface EventStreamOptions {
  /** Maximum size of the kept changes, in bytes; beyond it the oldest are deleted. Default 64 MiB. */
  readonly retainBytes?: number | undefined
  /** Changes younger than this, in ms, are kept regardless of `retainBytes`. Default 60,000. */
  readonly retainMs?: number | undefined
  /** Keys whose last changes stay in their history, whatever else is written. Backups contain them. Default: none. */
  readonly keep?:
    | {
        /** The keys that start with one of these: at most 32, of 1 to 200 characters. */
        readonly prefixes?: readonly string[] | undefined
        /** How many changes of each key are kept, 1 to 100. Default 20. */
        readonly versions?: number | undefined
      }
    | undefined
  /** Maximum open watches on this node for one token, or for all callers without a token together. Default 10,000. */
  readonly watchesPerCaller?: number | undefined
}

export interface EventStreamConfig {
  readonly retainBytes: number
  readonly retainMs: number
  readonly keep: { readonly prefixes: readonly string[]; readonly versions: number }
  readonly watchesPerCaller: number
}

export const options = optionsSchema<EventStreamOptions, EventStreamConfig>({
  title: 'EventStreamOptions',
  type: 'object',
  description: 'Watching keys: committed changes in order, from any revision that is still kept.',
  additionalProperties: false,
  properties: {
    retainBytes: {
      type: 'integer',
      description: 'Maximum size of the kept changes; beyond it the oldest are deleted.',
      minimum: 65_536,
      maximum: 1_099_511_627_776,
      default: 67_108_864,
      'x-unit': 'bytes',
    },
    retainMs: {
      type: 'integer',
      description: 'Changes younger than this are kept regardless of `retainBytes`.',
      minimum: 0,
      maximum: 86_400_000,
      default: 60_000,
      'x-unit': 'milliseconds',
    },
    keep: {
      type: 'object',
      description: 'Keys whose last changes stay in their history, whatever else is written.',
      additionalProperties: false,
      default: {},
      properties: {
        prefixes: {
          type: 'array',
          description: 'Keys that start with one of these keep their last changes, also in backups.',
          items: { type: 'string', minLength: 1, maxLength: MAX_PREFIX_CHARACTERS },
          maxItems: 32,
          default: [],
        },
        versions: {
          type: 'integer',
          description: 'How many changes of each such key are kept.',
          minimum: 1,
          maximum: 100,
          default: 20,
        },
      },
    },
    watchesPerCaller: {
      type: 'integer',
      description:
        'Maximum open watches on this node for one token, or for all callers without a token together.',
      minimum: 1,
      maximum: 1_000_000,
      default: 10_000,
    },
  },
})
