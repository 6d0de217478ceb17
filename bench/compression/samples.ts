/** Values as applications store them, from files of this repository: JSON, text, and data that is already compressed. */
import { globSync, readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { brotliCompressSync } from 'node:zlib'
import { encodeBody } from '../../engine/plugin.ts'

const root = join(import.meta.dirname, '../..')
const KIB = 1024

/** Encoded like stored values, each of about the size in its name. */
export function samples(): Readonly<Record<string, readonly Uint8Array[]>> {
  const lockfiles = globSync('{.,scripts/packages/*}/package-lock.json', { cwd: root }).sort()
  const records = lockfiles
    .flatMap((file) => Object.entries((JSON.parse(read(file)) as { readonly packages: object }).packages))
    .map(([name, about]) => ({ name, ...(about as object) }))
  const pages = readdirSync(join(root, 'docs')).filter((name) => name.endsWith('.md'))
  const text = pages.map((name) => read(join('docs', name))).join('\n')
  const texts = piecesOf(text.length, 16 * KIB).map(([from, to]) => text.slice(from, to))
  const packed = brotliCompressSync(text)
  return {
    'JSON, 2 KiB': documents(records, 2 * KIB),
    'JSON, 64 KiB': documents(records, 64 * KIB),
    'text, 16 KiB': texts.map(encodeBody),
    'compressed, 16 KiB': piecesOf(packed.length, 16 * KIB).map(([from, to]) =>
      encodeBody(new Uint8Array(packed.subarray(from, to))),
    ),
  }
}

const read = (path: string): string => readFileSync(join(root, path), 'utf8')

/** Lists of records with at least this many bytes each. */
function documents(records: readonly object[], bytes: number): Uint8Array[] {
  const found: Uint8Array[] = []
  let list: object[] = []
  let length = 0
  for (const record of records) {
    list.push(record)
    length += encodeBody(record).length
    if (length < bytes) continue
    found.push(encodeBody(list))
    list = []
    length = 0
  }
  return found
}

/** Only complete pieces. */
const piecesOf = (length: number, size: number): (readonly [from: number, to: number])[] =>
  Array.from({ length: Math.floor(length / size) }, (_, at) => [at * size, (at + 1) * size])
