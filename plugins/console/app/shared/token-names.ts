/** The names of tokens, for the views that show who made a call. */
import { call } from './api.ts'
import { useLoad } from './hooks.ts'

/** Only an admin may list tokens, and a refusal would be an entry in the audit log. */
async function loadNames(signal: AbortSignal): Promise<ReadonlyMap<string, string>> {
  const query = { permission: 'admin' }
  const { allowed } = await call<{ allowed: boolean }>('GET', 'can-i', { query, signal })
  const tokens = allowed ? await call<{ id: string; name: string }[]>('GET', 'tokens', { signal }) : []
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
