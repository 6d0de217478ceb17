/** The names of tokens, for the views that show who made a call. */
import { call } from './api.ts'
import { useLoad } from './hooks.ts'

/** Asked before a call that only an admin may make, because a refusal would be an entry in the audit log. */
export async function isAdmin(signal: AbortSignal): Promise<boolean> {
  const query = { permission: 'admin' }
  return (await call<{ allowed: boolean }>('GET', 'can-i', { query, signal })).allowed
}

async function loadNames(signal: AbortSignal): Promise<ReadonlyMap<string, string>> {
  const tokens = (await isAdmin(signal))
    ? await call<{ id: string; name: string }[]>('GET', 'tokens', { signal })
    : []
  return new Map(tokens.map(({ id, name }) => [`token:${id}`, name]))
}

/** By actor, such as `token:ID`. Loaded again when the tokens among `actors` change. */
export function useTokenNames(
  actors: readonly (string | undefined)[] = [],
): ReadonlyMap<string, string> | undefined {
  const tokens = [...new Set(actors.flatMap((actor) => (actor?.startsWith('token:') ? actor : [])))]
    .sort()
    .join()
  return useLoad(async (signal) => (tokens === '' ? undefined : loadNames(signal)), [tokens]).data
}
