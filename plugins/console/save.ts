/**
 * Saves a value that a user has edited in the console, Concord's web page for operators. A plain write from the page
 * would lose two things, so this route reads the old entry and carries them over:
 *
 * - The time that the key has left before it expires (its TTL). The page does not know that time exactly.
 * - Which binary data in the value is a `Buffer`. The page sends tagged JSON, which is JSON with special objects for
 *   types such as dates and bytes. It has just one form for both `Buffer` and `Uint8Array`. Without this route, an edit
 *   of one field would turn an application's `Buffer` in another field into a plain `Uint8Array`.
 *
 * A key's revision is a number that rises when the key is written. The edit is saved only if the key still has the
 * revision that the user has edited, so it cannot overwrite someone else's change unless the user insists.
 */
import { isMap, isSet, isUint8Array } from 'node:util/types'
import { fromJson, type Route, type RouteCall, type Value } from '../../engine/plugin.ts'

interface Edit {
  readonly key: string
  readonly value: unknown
  readonly ifRevision: number | null
  readonly ttl: number | null | 'keep'
}

export const saveRoute: Route = {
  method: 'POST',
  path: '/console/save',
  tag: 'Console',
  permission: 'store',
  summary: 'Save the edit of a key',
  description:
    'If the old value has a Node.js `Buffer`, the bytes that replace it are stored as a `Buffer` too.',
  body: {
    type: 'object',
    properties: {
      key: { type: 'string' },
      value: { description: 'Tagged JSON.' },
      ifRevision: {
        type: ['integer', 'null'],
        minimum: 0,
        description: 'The revision that was edited; 0 for a new key. Pass null to overwrite any revision.',
      },
      ttl: {
        anyOf: [{ type: ['number', 'null'] }, { const: 'keep' }],
        description:
          'The TTL in seconds. Pass null for no TTL, or `keep` to leave the time of expiry as it is.',
      },
    },
    required: ['key', 'value', 'ifRevision', 'ttl'],
    additionalProperties: false,
  },
  responses: {
    200: {
      description:
        'The new revision and TTL. If the key has changed in the meantime, nothing is written, and the result is just `ok: false`.',
      schema: {
        type: 'object',
        properties: {
          ok: { type: 'boolean' },
          revision: { type: 'integer' },
          ttl: { type: ['number', 'null'] },
        },
        required: ['ok'],
      },
    },
  },
  handle: save,
}

async function save({ body, store, memory }: RouteCall): Promise<object> {
  const { key, value, ifRevision, ttl: wanted } = body as Edit
  const edited = fromJson(value)
  // Read through the cluster's leader, so that the entry is current. `memory` counts the values that this request reads
  // against the server's memory budget for reads.
  const before = await store.getEntry(key, { consistency: 'leader', ...memory.options })
  if (ifRevision !== null && (before?.revision ?? 0) !== ifRevision) return { ok: false }
  const ttl = wanted === 'keep' ? (before?.ttl ?? null) : wanted
  const typed = withBuffersOf(memory.open(before?.value), edited) as Value
  const options = { ttl: ttl ?? undefined, ...memory.options }
  if (ifRevision === null) return { ok: true, revision: (await store.put(key, typed, options)).revision, ttl }
  // The write checks the revision again, because the key may have changed since the read.
  const result = await store.putIf(key, typed, { ifRevision, ...options })
  return result.ok ? { ok: true, revision: result.revision, ttl } : { ok: false }
}

/**
 * Returns the value `edited`, with a `Buffer` wherever the old value `before` suggests one. The first of these rules
 * that applies gives each byte array its type, `Buffer` or plain `Uint8Array`:
 *
 * 1. If the old value had the same bytes, always with the same type, use that type. So the user may move bytes to
 *    another field.
 * 2. If the old value had a byte array in the same place, such as the same field, use that array's type.
 * 3. If the old value had byte arrays, and each was a `Buffer`, use `Buffer`.
 * 4. Otherwise, leave it a `Uint8Array`.
 */
function withBuffersOf(before: unknown, edited: unknown): unknown {
  /** For each place in the old value that has bytes, whether they are a `Buffer`. */
  const byPlace = new Map<string, boolean>()
  /** For each sequence of bytes in the old value, whether it is a `Buffer`. Undefined if it occurs in both types. */
  const byContent = new Map<string, boolean | undefined>()
  const places = new Places()
  places.mapBytes(before, (bytes, place) => {
    const [content, isBuffer] = [bufferOf(bytes).toString('latin1'), Buffer.isBuffer(bytes)]
    byPlace.set(place, isBuffer)
    byContent.set(
      content,
      byContent.has(content) && byContent.get(content) !== isBuffer ? undefined : isBuffer,
    )
    return bytes
  })
  const types = new Set(byPlace.values())
  if (!types.has(true)) return edited
  return places.mapBytes(edited, (bytes, place) => {
    const buffer = bufferOf(bytes)
    return (byContent.get(buffer.toString('latin1')) ?? byPlace.get(place) ?? !types.has(false))
      ? buffer
      : bytes
  })
}

/** Returns a `Buffer` over the same memory, without copying. */
const bufferOf = ({ buffer, byteOffset, length }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, length)

/**
 * Gives a short name to each place in a value. Whole paths could take far more memory than a deeply nested value
 * itself. So each object or collection gets a number, and a place is named by its parent's number and its own field or
 * index.
 *
 * For example, in `{ a: { b: bytes } }` the outer object gets the number 0. The inner one is at `0/a` and gets the
 * number 1, so the bytes are at `1/b`. One instance walks both the old and the edited value, so that the same path gets
 * the same name in both.
 */
class Places {
  readonly #numbers = new Map<string, number>()

  /** Returns a copy of the value in which each byte array is replaced by what `change` returns for it. */
  mapBytes(value: unknown, change: (bytes: Uint8Array, place: string) => Uint8Array, place = ''): unknown {
    if (typeof value !== 'object' || value === null || value instanceof Date) return value
    if (isUint8Array(value)) return change(value, place)
    const parent = this.#numbers.getOrInsert(place, this.#numbers.size)
    const map = (item: unknown, step: string | number): unknown =>
      typeof item === 'object' ? this.mapBytes(item, change, `${parent}/${step}`) : item
    if (Array.isArray(value)) return value.map(map)
    if (isSet(value)) return new Set([...value].map(map))
    if (isMap(value)) return new Map([...value].map(map) as [unknown, unknown][])
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, map(item, name)]))
  }
}
