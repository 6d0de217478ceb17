/**
 * Keyed pseudonyms. Equal texts have equal pseudonyms, and without the key, they cannot be guessed by trying texts. The
 * key is in a separate file in the directory of the log. Once it is destroyed, the pseudonyms can no longer be traced
 * back, but the chain remains valid.
 */
// The default import, because a named import of `hash` fails on versions of Node.js that lack it, before the error that
// names the required version.
import crypto from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { syncDirectory } from './writer/open-file.ts'

/** Length of a pseudonym, in hexadecimal digits. */
const DIGITS = 32

/** Name of the file with the key. */
export const PSEUDONYM_KEY = 'pseudonyms.key'

const pathIn = (dir: string): string => join(dir, PSEUDONYM_KEY)

/**
 * Maximum number of cached texts. Most calls use few keys, and computing a digest takes ten times as long as a lookup.
 */
const CACHED_TEXTS = 16_384
/**
 * Number of texts for which the cache is off after most texts were not found in it: with many keys in random order, it only
 * takes time.
 */
const UNCACHED_TEXTS = 16 * CACHED_TEXTS
/** Maximum length of a cached text, in characters. */
const CACHED_LENGTH = 128

/** Whether a filter is a pseudonym, or its beginning with at least 8 digits. */
export const isPseudonym = (text: string): boolean => /^keyed:[0-9a-f]{8,32}$/.test(text)

export class Pseudonyms {
  readonly #key: string
  /** Text -> pseudonym. */
  readonly #cache = new Map<string, string>()
  /** Number of texts found in the cache since it was empty. */
  #hits = 0
  /** Number of texts for which the cache stays off. */
  #uncached = 0

  /** @param key 64 hexadecimal digits. */
  constructor(key: string) {
    this.#key = key
  }

  /**
   * The first half of SHA-256 over the key and the text. An attacker who wants to extend the text would need the half
   * that is left out, so this is as secure as HMAC here, at a third of its cost.
   */
  of(text: string): string {
    if (this.#uncached > 0) {
      this.#uncached--
      return this.#compute(text)
    }
    const known = this.#cache.get(text)
    if (known !== undefined) {
      this.#hits++
      return known
    }
    const pseudonym = this.#compute(text)
    if (text.length <= CACHED_LENGTH) this.#keep(text, pseudonym)
    return pseudonym
  }

  #compute(text: string): string {
    return `keyed:${crypto.hash('sha256', this.#key + text).slice(0, DIGITS)}`
  }

  #keep(text: string, pseudonym: string): void {
    if (this.#cache.size === CACHED_TEXTS) {
      if (this.#hits < CACHED_TEXTS) this.#uncached = UNCACHED_TEXTS
      this.#hits = 0
      this.#cache.clear()
    }
    // A copy, because the text may be a part of a much larger one, which would stay in memory with it.
    this.#cache.set(JSON.parse(JSON.stringify(text)) as string, pseudonym)
  }
}

const KEY = /^[0-9a-f]{64}\s*$/
const TRUNCATED_KEY = /^[0-9a-f]{0,63}$/

/**
 * Creates the key if it is missing, or was written only partly because the disk was full. A file with any other content
 * is an error and is not overwritten, since a new key would make the existing entries unsearchable.
 */
export function openPseudonyms(dir: string): Pseudonyms {
  const path = pathIn(dir)
  const found = textIn(path)
  if (KEY.test(found)) return new Pseudonyms(found.trim())
  if (!TRUNCATED_KEY.test(found)) throw new Error(`${path}: found no key, expected 64 hexadecimal digits`)
  const key = crypto.randomBytes(32).toString('hex')
  writeFileSync(path, `${key}\n`, { mode: 0o600, flush: true })
  syncDirectory(dir)
  return new Pseudonyms(key)
}

function textIn(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return ''
    throw error
  }
}

/** For readers of the log. Undefined if there is no key. */
export async function findPseudonyms(dir: string): Promise<Pseudonyms | undefined> {
  const found = await readFile(pathIn(dir), 'utf8').catch(() => '')
  return KEY.test(found) ? new Pseudonyms(found.trim()) : undefined
}
