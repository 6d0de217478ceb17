/** Saves an edit. It keeps what the page cannot know or express: the time that the key has left, and which bytes are a `Buffer`. */
import { isMap, isSet, isUint8Array } from 'node:util/types'
import { fromJson, type Route, type RouteCall, type Value } from '../../engine/plugin.ts'

interface Edit {
  readonly key: string
  readonly value: unknown
  readonly ifRevision: number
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
        type: 'integer',
        minimum: 0,
        description: 'The revision that was edited; 0 for a new key.',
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
  const before = await store.getEntry(key, { consistency: 'leader', ...memory.options })
  if ((before?.revision ?? 0) !== ifRevision) return { ok: false }
  const ttl = wanted === 'keep' ? (before?.ttl ?? null) : wanted
  const typed = withBuffersOf(memory.open(before?.value), edited) as Value
  const result = await store.putIf(key, typed, { ifRevision, ttl: ttl ?? undefined, ...memory.options })
  return result.ok ? { ok: true, revision: result.revision, ttl } : { ok: false }
}

/**
 * Tagged JSON has one form for `Buffer` and `Uint8Array`. Bytes get the type that the same bytes had before, so they may
 * move; otherwise that of the bytes which were in their place. New bytes are a `Buffer` if all earlier ones were.
 */
function withBuffersOf(before: unknown, edited: unknown): unknown {
  const byPlace = new Map<string, boolean>()
  /** Undefined if both types had this content. */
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

const bufferOf = ({ buffer, byteOffset, length }: Uint8Array): Buffer =>
  Buffer.from(buffer, byteOffset, length)

/** Names each place in a value by the number of its parent, since whole paths could take far more memory than the value. */
class Places {
  readonly #numbers = new Map<string, number>()

  /** A copy of the value, in which `change` has replaced all bytes. */
  mapBytes(value: unknown, change: (bytes: Uint8Array, place: string) => Uint8Array, place = ''): unknown {
    if (typeof value !== 'object' || value === null || value instanceof Date) return value
    if (isUint8Array(value)) return change(value, place)
    const parent = this.#numbers.get(place) ?? this.#numbers.size
    this.#numbers.set(place, parent)
    const map = (item: unknown, step: string | number): unknown =>
      typeof item === 'object' ? this.mapBytes(item, change, `${parent}/${step}`) : item
    if (Array.isArray(value)) return value.map(map)
    if (isSet(value)) return new Set([...value].map(map))
    if (isMap(value)) return new Map([...value].map(map) as [unknown, unknown][])
    return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, map(item, name)]))
  }
}
