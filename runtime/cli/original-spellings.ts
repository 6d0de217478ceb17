/** Command lines of the Elixir original, `mix concord.cluster …`, as those of this command. */
import { withoutGlobalFlags } from './program.ts'

const CLUSTER_VERBS: readonly string[] = ['status', 'members', 'token']
/** The original's tokens have no name, and may read and write all keys. */
const DEFAULT_TOKEN = ['read-write', '--grant', 'read,write:*']

/** Removes `cluster` before `status`, `members` and `token`. Other lines are unchanged: a plugin may have that name. */
export function inOwnSpelling(argv: readonly string[]): readonly string[] {
  if (!argv.includes('cluster')) return argv
  const [first, verb = '', ...rest] = withoutGlobalFlags(argv)
  if (first !== 'cluster' || !CLUSTER_VERBS.includes(verb)) return argv
  // The word may also be the value of a flag: `--data cluster`.
  const line = argv
    .flatMap((word, at) => (word === 'cluster' ? [argv.toSpliced(at, 1)] : []))
    .find((shorter) => withoutGlobalFlags(shorter).join(' ') === [verb, ...rest].join(' '))
  if (line === undefined) return argv
  return verb === 'token' && rest.join(' ') === 'create' ? [...line, ...DEFAULT_TOKEN] : line
}
