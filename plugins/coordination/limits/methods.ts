/** `db.limit` and `db.resetLimit`: the operations of rate limits, with the key as their first argument. */
import { invalidArgument, type MethodContext, type WriteOptions } from '../../../core/plugin.ts'
import type { LimitOptions, LimitResult } from './types.ts'

export function limit({ store }: MethodContext, key: string, options: LimitOptions): Promise<LimitResult> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('limit: options', options, '{ limit, window }')
  return store.limits.take({ ...options, key })
}

export async function resetLimit(
  { store }: MethodContext,
  key: string,
  options?: WriteOptions,
): Promise<boolean> {
  return (await store.limits.reset({ ...options, key })).reset
}
