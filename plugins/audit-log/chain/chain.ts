/**
 * The lines of the log, format 1. Each line is one JSON object. It starts with its sequence number and the hash of the
 * previous line, and ends with its own hash. The hash covers the bytes as written, up to `,"hash"`, so neither new
 * fields nor a different JSON library affect verification.
 *
 *     {"v":1,"seq":7,"prev":"…","key_id":"…","timestamp":"…", … ,"hash":"…"}
 */
/** The newest line of a chain. */
export interface Head {
  /** Sequence number; the first line has 1. */
  readonly seq: number
  /** Hash of the line; empty before the first line. */
  readonly hash: string
}

/** The head of an empty log. */
export const START: Head = { seq: 0, hash: '' }

/** The fields of a line that chain it to the previous one. */
export interface Link extends Head {
  readonly prev: string
  /** Id of the signing key; undefined if the line is not signed. */
  readonly keyId: string | undefined
  /** The part of the line that the hash covers. */
  readonly covered: string
}

const FIRST = /^\{"v":(\d+),"seq":(\d+),"prev":"([0-9a-f]*)"(?:,"key_id":"([0-9a-f]+)")?,/
const LAST = /,"hash":"([0-9a-f]{64})"\}$/
/** Length of the text that `LAST` matches, in characters. */
const LAST_LENGTH = 75
/** Version of the format. */
export const VERSION = '1'

/** The fields at the start of a line, which may be incomplete; undefined if it has no such start. */
export function linkAtStart(text: string): Pick<Link, 'seq' | 'prev'> | undefined {
  const [, version, seq, prev] = FIRST.exec(text) ?? []
  return version === VERSION ? { seq: Number(seq), prev: prev! } : undefined
}

/** Returns undefined if this is not a line of an audit log, and only `version` if its format is a different one. */
export function linkOf(line: string): Link | { readonly version: number } | undefined {
  const first = FIRST.exec(line)
  if (first === null) return undefined
  const [, version, seq, prev, keyId] = first
  if (version !== VERSION) return { version: Number(version) }
  const last = LAST.exec(line.slice(-LAST_LENGTH))
  if (last === null) return undefined
  return { seq: Number(seq), prev: prev!, keyId, hash: last[1]!, covered: line.slice(0, -LAST_LENGTH) }
}
