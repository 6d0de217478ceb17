/**
 * Inputs that a slice may not expect: writes with every type of value and with extreme keys, for its `change`; and invalid
 * commands: values of every type, and valid commands with missing, wrong or additional fields.
 */
import { isNonArrayObject } from '../../../engine/plugin-host/definition-checks.ts'

/** The most valid commands, or fields of a value, that are modified. */
const MAX_MODIFIED = 20

const MAX_KEY_BYTES = 1024
const MAX_DEPTH = 64
/** Just below the default of `limits.valueBytes`. */
const LARGE_VALUE_BYTES = 1024 * 1024 - 16

const SCALARS: readonly unknown[] = [
  null,
  true,
  0,
  -0,
  -1.5,
  Number.MAX_VALUE,
  Number.NaN,
  -Infinity,
  12n,
  '',
  'text',
  'lone surrogate \ud800',
]

const containers = (): unknown[] => [
  [],
  {},
  new Date(0),
  new Uint8Array(3),
  Buffer.from('bytes'),
  new Map([[1, 2]]),
  new Set([1]),
  JSON.parse('{ "__proto__": 1, "constructor": 2, "toString": 3, "toJSON": 4, "length": -1 }'),
]

/** Each type as the value, as a field and as an item; then the deepest and the largest value. */
export function extremeValues(): unknown[] {
  const all = [...SCALARS, ...containers()]
  let deep: unknown = 1
  for (let depth = 0; depth < MAX_DEPTH; depth++) deep = [deep]
  const nested = [...all, undefined].map((value) => ({ id: value, name: value }))
  return [...all, ...nested, all, deep, 'x'.repeat(LARGE_VALUE_BYTES)]
}

/** Copies of an object in which one field has another type or an extreme value. None for other values. */
export function withExtremeFields(value: unknown): unknown[] {
  if (!isNonArrayObject(value)) return []
  const fields = Object.keys(value).slice(0, MAX_MODIFIED)
  return fields.flatMap((field) => REPLACEMENTS.map((other) => ({ ...value, [field]: other })))
}

/** Valid keys that begin with `prefix`. */
export function extremeKeys(prefix: string): string[] {
  const room = MAX_KEY_BYTES - Buffer.byteLength(prefix)
  const longest = ['k'.repeat(Math.max(0, room)), '😀'.repeat(Math.max(0, room >> 2))]
  const odd = ['', 'a', '/', '/a', 'a/', 'a//b', ' ', '\0', '\n', '%', '(*', '..', '__proto__', 'constructor']
  return [...new Set([...odd, ...longest].map((rest) => prefix + rest))].filter(
    (key) => key !== '' && key.isWellFormed() && Buffer.byteLength(key) <= MAX_KEY_BYTES,
  )
}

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
