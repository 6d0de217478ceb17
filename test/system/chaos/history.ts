/**
 * What clients have done and nodes have reported: the records for the checker, as plain data with one clock.
 *
 * A value of the workload is a short tag, followed by text that depends on it, which reveals a torn or mixed
 * value. Records contain only the tag.
 */

import type { WatchRecord } from './watchers/watch-record.ts'

/** `refused`: certainly not applied. `unknown`: the client cannot know. */
export type Outcome = 'ok' | 'refused' | 'unknown'

/**
 * The content of a key: the tag of its value, or a counter, and its revisions. Null stands for an absent key.
 */
export interface Seen {
  readonly value: Held
  readonly revision: number
  readonly createRevision: number
  readonly version: number
}

export type Held = string | number

export type Call =
  | { readonly kind: 'get'; readonly key: string; readonly level: Level }
  | { readonly kind: 'getMany'; readonly keys: readonly string[]; readonly level: Level }
  /** A transaction that only reads. */
  | { readonly kind: 'moment'; readonly keys: readonly string[] }
  | { readonly kind: 'put'; readonly key: string; readonly value: string }
  | { readonly kind: 'putIf'; readonly key: string; readonly value: string; readonly revision: number }
  | { readonly kind: 'delete'; readonly key: string; readonly requestId: string }
  | { readonly kind: 'putMany'; readonly items: readonly { readonly key: string; readonly value: string }[] }
  /** Adds 1. Retried with its request id; all attempts are one operation. */
  | { readonly kind: 'increment'; readonly key: string; readonly requestId: string }

/** `eventual` guarantees nothing that is checked here, so a run with it must be rejected. */
export type Level = 'leader' | 'strong' | 'eventual'

export type Answer =
  | { readonly kind: 'get'; readonly seen: Seen | null }
  | { readonly kind: 'getMany'; readonly values: readonly (Held | null)[] }
  | { readonly kind: 'moment'; readonly revision: number; readonly seen: readonly (Seen | null)[] }
  | { readonly kind: 'put'; readonly revision: number }
  | { readonly kind: 'putIf'; readonly ok: true; readonly revision: number }
  | { readonly kind: 'putIf'; readonly ok: false; readonly reason: string; readonly seen: Seen | null }
  | { readonly kind: 'delete'; readonly deleted: boolean; readonly revision: number }
  | { readonly kind: 'putMany'; readonly revisions: readonly number[] }
  | { readonly kind: 'increment'; readonly value: number; readonly revision: number }

export interface Operation {
  readonly id: number
  readonly client: string
  /** The node that was called; the last one if there were several. */
  readonly node: string
  readonly call: Call
  /** Milliseconds on the clock of the recorder. An unknown operation never ends. */
  readonly startMs: number
  readonly endMs: number
  readonly outcome: Outcome
  readonly answer?: Answer | undefined
  /** The code of the error. */
  readonly code?: string | undefined
  /** An earlier attempt under the same request id has ended with an unknown outcome. */
  readonly hasOpenAttempt?: boolean
}

/** One change of one key, as a window hook of a node got it. */
export interface ObservedChange {
  readonly revision: number
  /** The index of the entry in the log. */
  readonly index: number
  readonly term: number
  readonly type: string
  readonly key: string
  /** Null when the key is gone. */
  readonly value: Held | null
  readonly createRevision: number
  readonly version: number
  readonly previousRevision: number
  readonly requestId: string | null
}

/** All changes that one run of one node has reported, in order. */
export interface ObservedHistory {
  /** The node, and the number of the run. */
  readonly source: string
  readonly changes: readonly ObservedChange[]
}

/** The hash of a state, as reported by its node. */
export interface Hashed {
  readonly source: string
  readonly index: number
  readonly hash: string
}

export interface History {
  /** The revision when the clients began. Plugins take some at their first start, without a change of a key. */
  readonly startRevision?: number | undefined
  /** How many revisions after `startRevision` change no key: those of the settings, and of plugins that start meanwhile. */
  readonly keylessRevisions?: number | undefined
  /** Keys below these are written by something other than the operations, such as sessions. */
  readonly foreignPrefixes?: readonly string[] | undefined
  readonly operations: readonly Operation[]
  readonly histories: readonly ObservedHistory[]
  readonly hashes: readonly Hashed[]
  /** The batches of applications that watched. */
  readonly watchRecords?: readonly WatchRecord[] | undefined
}

/** A violation. */
export interface Problem {
  readonly rule: string
  readonly message: string
  /** The operations and changes that show it. */
  readonly evidence: readonly unknown[]
}

// --------------------------------------------------------------------------------------------- values

/** The value for a tag; its length depends on the tag, up to about 1500 characters. */
export function valueOf(tag: string): string {
  let hash = 0
  for (let i = 0; i < tag.length; i++) hash = (Math.imul(hash, 31) + tag.charCodeAt(i)) >>> 0
  return `${tag}:${String.fromCharCode(97 + (hash % 26)).repeat(hash % 1500)}`
}

/** The tag of a value that was read; any other value is described in part. */
export function heldOf(value: unknown): Held {
  if (typeof value === 'number') return value
  const tag = typeof value === 'string' ? value.slice(0, value.indexOf(':')) : ''
  return value === valueOf(tag) ? tag : `not a value of the workload: ${JSON.stringify(value)?.slice(0, 80)}`
}
