/**
 * Keeps personal data out of the audit log. The name of a key in the store, such as `users/ada@example.com`, may
 * identify a person. So by default the log shows a pseudonym in its place: `keyed:` followed by a hash of a secret and
 * the text. The same applies to the user that an application names in an entry of its own.
 *
 * Equal texts have equal pseudonyms, so a search can compute the pseudonym of a text and look for that. Without the
 * secret, nobody can find the text behind a pseudonym by trying likely texts.
 *
 * The secret, which the code below calls the key, is in a separate file in the log's directory. Once that file is
 * destroyed, the pseudonyms can no longer be traced back. No entry has to change for that, so the log still passes its
 * check for tampering.
 */
// Use the default import. On a version of Node.js that lacks `hash`, a named import would fail before Concord could
// report which version it requires.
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
 * Maximum number of cached texts. The cache pays off because most calls name the same few texts, and computing a hash
 * takes ten times as long as a lookup.
 */
const CACHED_TEXTS = 16_384
/**
 * If the cache fills up with more misses than hits, this many texts then bypass it. With many different texts in random
 * order, the cache would only cost time.
 */
const UNCACHED_TEXTS = 16 * CACHED_TEXTS
/** Maximum length of a cached text, in characters. */
const CACHED_LENGTH = 128

/** Whether a search term is itself a pseudonym, or the beginning of a pseudonym with at least 8 digits. */
export const isPseudonym = (text: string): boolean => /^keyed:[0-9a-f]{8,32}$/.test(text)

export class Pseudonyms {
  readonly #key: string
  /** Text -> pseudonym. */
  readonly #cache = new Map<string, string>()
  /** Number of texts found in the cache since it was empty. */
  #hits = 0
  /** How many more texts will bypass the cache. */
  #uncached = 0

  /** @param key 64 hexadecimal digits. */
  constructor(key: string) {
    this.#key = key
  }

  /**
   * Returns the pseudonym of a text, which is the first half of the SHA-256 hash of the key followed by the text.
   *
   * This is as secure as HMAC here, at a third of its cost. Hashing a key followed by a text normally allows a length
   * extension attack, which computes the hash of a longer text without the key. But that attack needs the whole hash,
   * and a pseudonym reveals only half of it.
   */
  of(text: string): string {
    if (this.#uncached > 0) {
      this.#uncached--
      return this.#compute(text)
    }
    const cachedPseudonym = this.#cache.get(text)
    if (cachedPseudonym !== undefined) {
      this.#hits++
      return cachedPseudonym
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
      // Filling the cache took at least `CACHED_TEXTS` misses. If it had fewer hits than that, bypass it for a while.
      if (this.#hits < CACHED_TEXTS) this.#uncached = UNCACHED_TEXTS
      this.#hits = 0
      this.#cache.clear()
    }
    // Cache a copy of the text. V8 may hold the text as a slice of a much larger string, and the cache would then keep
    // that whole string in memory.
    this.#cache.set(JSON.parse(JSON.stringify(text)) as string, pseudonym)
  }
}

const KEY = /^[0-9a-f]{64}\s*$/
const TRUNCATED_KEY = /^[0-9a-f]{0,63}$/

/**
 * Reads the key for the writer of the log. Creates a new key if the file is missing, or was written only partly because
 * the disk was full. Throws if the file has any other content that is not a key. Such a file is not overwritten,
 * because a new key would make the existing entries unsearchable.
 */
export function openPseudonyms(dir: string): Pseudonyms {
  const path = pathIn(dir)
  const keyText = textIn(path)
  if (KEY.test(keyText)) return new Pseudonyms(keyText.trim())
  if (!TRUNCATED_KEY.test(keyText)) throw new Error(`${path}: found no key, expected 64 hexadecimal digits`)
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

/** Reads the key for a reader of the log, and creates none. Returns undefined if no valid key can be read. */
export async function findPseudonyms(dir: string): Promise<Pseudonyms | undefined> {
  const keyText = await readFile(pathIn(dir), 'utf8').catch(() => '')
  return KEY.test(keyText) ? new Pseudonyms(keyText.trim()) : undefined
}
