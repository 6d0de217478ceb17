/**
 * Finds out which plugin transforms a stored value, by running its `read` taps. `apply` knows no hooks, so indexes, increments
 * and slices are right only where the taps leave unchanged what these see.
 */
import type { CallRequest, ReadRequest } from '../api/hook-events.ts'
import type { Key, Revision } from '../api/types.ts'
import { copyArgument } from '../codec/copy-argument.ts'
import { ConcordError } from '../errors.ts'
import type { ReadTaps } from '../hooks/read-taps.ts'

/** Whether two values are the same for an index, or for whatever else works on stored values. */
export type IsSame = (stored: unknown, read: unknown) => boolean

export interface TrialRead {
  /** The first plugin that changes the value; undefined if the last tap returns the same value as the stored one. */
  readonly transformer: string | undefined
  /** The plugins whose taps may return something else to another caller: they have looked at the caller. */
  readonly callerDependent: readonly string[]
  /** The plugins whose taps have thrown. The next tap got the value that they were given. */
  readonly failed: readonly string[]
}

export interface StoredRecord {
  readonly key: Key
  readonly revision: Revision
  /** Decoded. The taps get a copy. */
  readonly value: unknown
}

const CALLER_FIELDS: ReadonlySet<unknown> = new Set<keyof CallRequest>([
  'actor',
  'caller',
  'credential',
  'operation',
  'options',
])

/** Runs the `read` taps on a value that no caller gets. Never throws. */
export function tryRead(
  taps: ReadTaps,
  { key, revision, value: stored }: StoredRecord,
  request: CallRequest,
  isSame: IsSame,
): TrialRead {
  const callerDependent: string[] = []
  const failed: string[] = []
  let plugin = ''
  const trial: ReadRequest = { ...request, key, revision, isDryRun: true }
  const observed = new Proxy(trial, {
    get: (target, field) => {
      if (CALLER_FIELDS.has(field)) callerDependent.push(plugin)
      return Reflect.get(target, field)
    },
  })
  let value = copyArgument(stored)
  let transformer: string | undefined
  for (const tap of taps.tapsOf(key)) {
    plugin = tap.plugin
    try {
      const returned = tap.call(value, trial, observed)
      if (returned !== undefined) value = returned
      // Also if it has returned nothing: it may have changed its argument.
      transformer = isSame(stored, value) ? undefined : (transformer ?? plugin)
    } catch {
      failed.push(plugin)
    }
  }
  return { transformer, callerDependent, failed }
}

/** @param why follows the name of the plugin in the message. */
export const refusedFor = (plugin: string, why: string, details: object): ConcordError =>
  new ConcordError('UNSUPPORTED', `plugin "${plugin}" ${why}`, { details: { plugin, ...details } })
