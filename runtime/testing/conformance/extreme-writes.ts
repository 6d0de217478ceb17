/** Writes that the store accepts and that a slice's `change` may not expect: every type of value, and extreme keys. */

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

/** Valid keys that begin with `prefix`. */
export function extremeKeys(prefix: string): string[] {
  const room = MAX_KEY_BYTES - Buffer.byteLength(prefix)
  const longest = ['k'.repeat(Math.max(0, room)), '😀'.repeat(Math.max(0, room >> 2))]
  const odd = ['', 'a', '/', '/a', 'a/', 'a//b', ' ', '\0', '\n', '%', '(*', '..', '__proto__', 'constructor']
  return [...new Set([...odd, ...longest].map((rest) => prefix + rest))].filter(
    (key) => key !== '' && key.isWellFormed() && Buffer.byteLength(key) <= MAX_KEY_BYTES,
  )
}
