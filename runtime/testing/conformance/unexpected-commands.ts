/** Invalid commands for a slice: values of every type, and valid commands with missing, wrong or additional fields. */

/** At most this many valid commands are modified. */
const MAX_MODIFIED = 20

const INVALID_COMMANDS: readonly unknown[] = [
  null,
  true,
  0,
  -1.5,
  Number.NaN,
  12n,
  '',
  'no such command',
  [],
  [1, 2],
  {},
  { kind: 'no such command' },
  { type: 'no such command' },
  { op: 'no such command' },
  new Date(0),
  new Map([[1, 2]]),
  new Set([1]),
  new Uint8Array(3),
]
const REPLACEMENTS: readonly unknown[] = [undefined, null, -1, 12n, 'odd', '', 'k'.repeat(1024), {}, []]

/** Generates all of them; `commands` are valid ones. */
export function* unexpectedCommands(commands: readonly unknown[]): Generator<unknown> {
  yield* INVALID_COMMANDS
  for (const command of commands.slice(0, MAX_MODIFIED)) {
    if (typeof command !== 'object' || command === null || Array.isArray(command)) continue
    const fields = command as Readonly<Record<string, unknown>>
    for (const field of Object.keys(fields)) {
      const { [field]: _, ...others } = fields
      yield others
      for (const value of REPLACEMENTS) yield { ...others, [field]: value }
    }
    yield { ...fields, 'a field of a later version': 1 }
  }
}
