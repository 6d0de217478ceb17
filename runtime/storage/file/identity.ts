/**
 * Defines the identity, which tells a starting node whose data a directory holds, and how the last run ended. This file
 * encodes and validates the identity, and identity-files.ts stores it. The identity is replaced as a whole, and has its
 * own checksum.
 *
 * The owner is known by its name and its "incarnation", a random id that is created with the identity. Raft counts
 * votes by both, so a node that has lost its data cannot vote as its former self (H44 in docs/internals/hazards.md).
 * Because votes depend on it, a damaged identity is refused and never recreated.
 *
 * A node can also start over on purpose. It then moves its data to the folder `before-rejoin/`, and begins empty as a
 * new incarnation (former-data.ts). It does so in two cases, and several fields of `Identity` record which:
 *
 * - The cluster has removed the node while it was away. The node joins the same cluster again.
 * - The cluster has "ended": all its nodes have stopped in an orderly way and for good. A new cluster can then be
 *   founded from the state that the old one has saved, for example in a backup.
 *
 * A "run" lasts from one start of a node until it stops. The last run is recorded, so that the next one can tell
 * whether a power failure may have lost acknowledged writes. That can happen in the "relaxed" fsync modes `interval`
 * and `never`, which acknowledge a write before it is on stable storage.
 *
 * A "closing mark" is a record that the node appends to its Raft log at a clean stop, or when the log is synced and
 * idle. If the log ends with a closing mark, no acknowledged write has been lost.
 */
import { crc32 } from '../../../core/codec/crc32.ts'
import type { ConcordError } from '../../../core/errors.ts'
import { isNonArrayObject } from '../../../engine/plugin-host/definition-checks.ts'
import type {
  ConfirmedVersions,
  Failure,
  Founding,
  NodeDescriptor,
  MemberRecord,
} from '../../../engine/ports.ts'
import { isSameBoot } from '../../system/boot.ts'
import { corrupted, newerFormat } from './errors.ts'
import type { FsyncMode } from './log/record-buffer.ts'

const FORMAT = 1

/** The owner of a data directory. */
export interface Identity {
  readonly name: string
  /** Created with the directory and never reused: votes count per incarnation. */
  readonly incarnation: string
  /** Empty until the node has founded or joined a cluster; then the id of `founding`. */
  readonly clusterId: string
  /**
   * A "founding" is an attempt of the first members to create a cluster together. This is the founding that the node
   * has accepted. Once the cluster exists, it is the founding that created it.
   */
  readonly founding: Founding | null
  /** The option `cluster.name`. Absent until the node has known a leader, and on a single node. */
  readonly clusterName?: string | undefined
  /**
   * Set when the node carries on although it may have lost acknowledged log entries, for example because an operator
   * has accepted the loss. It keeps other members from taking the missing entries for a sign that the node was started
   * on an old copy of its data. The value is the Raft term of the log's last entry at that moment.
   */
  readonly lossTerm?: number | undefined
  /** The id of the run that set `lossTerm`. Entries that were acknowledged in that run are not part of the loss. */
  readonly lossRun?: string | undefined
  /** The cluster that removed the node's previous incarnation. The node joins only that cluster. */
  readonly formerClusterId?: string | undefined
  /** True if the next start must move the data away (former-data.ts), and begin empty as a new incarnation. */
  readonly mustRejoin?: boolean | undefined
  /**
   * True if the reason for `mustRejoin` is that the whole cluster has stopped for good. The new incarnation may then
   * found or join another cluster.
   */
  readonly hasEnded?: boolean | undefined
  /**
   * The id of a cluster that has stopped for good. An earlier incarnation of this node has left that cluster's data in
   * `before-rejoin/`.
   */
  readonly endedClusterId?: string | undefined
  /**
   * Equals `clusterId` if the cluster looked for a backup to start from, found none, and so started empty. It is stored
   * here because a restarted node needs to know this before it has applied its log.
   */
  readonly unaskedClusterId?: string | undefined
  /**
   * When all nodes stop in order, they give up their votes until one voter is left, which records the end of the
   * cluster. If this node was that voter, this is the Raft term at that moment. As long as the log's last entry has
   * this term, the node has seen no write since the end.
   */
  readonly endTerm?: number | undefined
  /**
   * For each member, the last committed entry that it is known to have had on disk. With this, the node recognizes a
   * member that returns with an old copy of its data.
   */
  readonly history?: readonly MemberRecord[] | undefined
  /** Milliseconds since 1970 UTC. */
  readonly createdAt: number
  /** Present if the data is quarantined, which means that no node may start with it. The text gives the reason. */
  readonly quarantine?: string | undefined
  /**
   * True if the quarantined data is intact, and merely has another history than the cluster. `concord recover` accepts
   * such data.
   */
  readonly hasOtherHistory?: boolean | undefined
  /** The error that ended the last run that failed; absent if none has. */
  readonly failure?: Failure | undefined
  /**
   * The longest lease that the node may have promised to a leader, in ms. A lease is a time in which the node votes for
   * no other leader. After a start, the node grants no vote for at least this long, because a lease may still be
   * running. Absent if the node has promised none.
   */
  readonly promisedMs?: number | undefined
}

/** One start of a node on this directory. */
export interface Run {
  readonly id: string
  /** Identifies the boot of the operating system during which the run began. See runtime/system/boot.ts. */
  readonly bootId: string
  readonly fsync: FsyncMode
  /** The log ends with this run's closing mark. */
  readonly closed: boolean
}

/** The contents of the file. */
export interface IdentityFile {
  readonly identity: Identity
  /** The last run that completed its recovery. */
  readonly run: Run | null
  /** True once the log has been created. From then on, a missing log means that the directory is damaged. */
  readonly hasLog: boolean
  /**
   * True if this node may have lost acknowledged writes because of a relaxed fsync mode. It stays true across restarts,
   * until the node has caught up with a leader or the loss has been accepted (`settle` in storage.ts).
   */
  readonly dirtyRelaxed: boolean
  /**
   * The identity is stored in two files, `identity` and `identity.json` (identity-files.ts), and this field tells which
   * is current. Only `identity` has the field. It is the checksum that `identity.json` had when `identity` was written.
   * If it no longer matches, `identity.json` has been rewritten since, and is the current one.
   */
  readonly follows?: string | undefined
}

/**
 * Whether the node may have lost writes that it had acknowledged. That is so if an earlier start has already found this
 * (`dirtyRelaxed`), or if all of the following hold:
 *
 * - The last run had a relaxed fsync mode, and did not stop cleanly.
 * - The machine may have been restarted since. Writes that were not synced survive a crash of the process alone.
 * - The log does not end with a closing mark, that is, `isMarked` is false.
 */
export function mayHaveLost({ dirtyRelaxed, run }: IdentityFile, bootId: string, isMarked: boolean): boolean {
  if (dirtyRelaxed || run === null) return dirtyRelaxed
  return run.fsync !== 'always' && !run.closed && !isSameBoot(run.bootId, bootId) && !isMarked
}

/** A line with a checksum, followed by the contents as JSON. */
export function encodeIdentity(content: IdentityFile): Buffer {
  const body = `${JSON.stringify({ format: FORMAT, ...content }, undefined, 2)}\n`
  return Buffer.from(`{"crc32": "${checksum(body)}"}\n${body}`)
}

/** The checksum in an encoded identity. */
export const checksumIn = (bytes: Buffer): string =>
  /^\{"crc32": "([0-9a-f]{8})"\}/.exec(bytes.toString('latin1', 0, 32))?.[1] ?? ''

const checksum = (body: string): string => crc32(body).toString(16).padStart(8, '0')

/** Decodes and validates an identity. Throws `CORRUPTED` if it is damaged, and `UNSUPPORTED` for a newer format. */
export function decodeIdentity(bytes: Buffer, path: string): IdentityFile {
  const damageAt = (offset: number, problem: string): ConcordError =>
    corrupted({ file: path, offset, problem })
  const text = bytes.toString('utf8')
  const split = text.indexOf('\n') + 1
  const body = text.slice(split)
  if (text.slice(0, split) !== `{"crc32": "${checksum(body)}"}\n`) throw damageAt(0, 'the checksum is wrong')
  let value: unknown
  try {
    value = JSON.parse(body)
  } catch (error) {
    throw damageAt(split, `invalid JSON: ${(error as Error).message}`)
  }
  const { format, ...content } = (isNonArrayObject(value) ? value : {}) as unknown as IdentityFile & {
    format?: unknown
  }
  if (format !== FORMAT) {
    const problem = `expected identity format ${FORMAT}, found ${String(format)}`
    throw typeof format === 'number' && format > FORMAT
      ? newerFormat(path, problem)
      : damageAt(split, problem)
  }
  const wrong = wrongField(content)
  if (wrong !== undefined) throw damageAt(split, `${wrong} is missing or invalid`)
  return content
}

const isText = (value: unknown): boolean => typeof value === 'string'
const isFlag = (value: unknown): boolean => typeof value === 'boolean'
const isNumber = (value: unknown): boolean => typeof value === 'number'
const MODES: readonly unknown[] = ['always', 'interval', 'never'] satisfies FsyncMode[]

type Check = (value: unknown) => boolean

const isListOf = (value: unknown, check: Check): boolean => Array.isArray(value) && value.every(check)

// Each of these tables has one check for each field of a stored type. Because of `Record<keyof …>`, the compiler
// reports a new field that has no check.
const NODE_DESCRIPTOR: Record<keyof NodeDescriptor, Check> = {
  name: isText,
  incarnation: isText,
  address: isText,
}
const FOUNDING: Record<keyof Founding, Check> = {
  id: isText,
  by: (value) => holds(value, { name: isText, incarnation: isText }),
  attempt: isNumber,
  members: (value) => isListOf(value, (member) => holds(member, NODE_DESCRIPTOR)),
  foundedAt: isNumber,
  awaitsState: (value) => value === undefined || value === true,
}
const FAILURE: Record<keyof Failure, Check> = { code: isText, message: isText, at: isNumber }
const VERSIONS: Record<keyof ConfirmedVersions, Check> = {
  applyVersion: isNumber,
  slices: (value) => isListOf(value, (pair) => Array.isArray(pair) && isText(pair[0]) && isNumber(pair[1])),
}
const RECORD: Record<keyof MemberRecord, Check> = {
  id: isText,
  entry: (value) => holds(value, { index: isNumber, term: isNumber }),
  run: isText,
  runs: (value) => isListOf(value, (pair) => isListOf(pair, isText)),
  versions: (value) => value === undefined || holds(value, VERSIONS),
}
const IDENTITY: Record<keyof Identity, Check> = {
  clusterId: isText,
  name: isText,
  incarnation: isText,
  founding: (value) => value === null || holds(value, FOUNDING),
  clusterName: (value) => value === undefined || isText(value),
  lossTerm: (value) => value === undefined || isNumber(value),
  lossRun: (value) => value === undefined || isText(value),
  formerClusterId: (value) => value === undefined || isText(value),
  mustRejoin: (value) => value === undefined || isFlag(value),
  hasEnded: (value) => value === undefined || isFlag(value),
  endedClusterId: (value) => value === undefined || isText(value),
  unaskedClusterId: (value) => value === undefined || isText(value),
  endTerm: (value) => value === undefined || isNumber(value),
  history: (value) => value === undefined || isListOf(value, (record) => holds(record, RECORD)),
  createdAt: isNumber,
  quarantine: (value) => value === undefined || isText(value),
  hasOtherHistory: (value) => value === undefined || isFlag(value),
  failure: (value) => value === undefined || holds(value, FAILURE),
  promisedMs: (value) => value === undefined || isNumber(value),
}
const RUN: Record<keyof Run, Check> = {
  id: isText,
  bootId: isText,
  fsync: (value) => MODES.includes(value),
  closed: isFlag,
}
const FILE: Record<keyof IdentityFile, Check> = {
  identity: (value) => holds(value, IDENTITY),
  run: (value) => value === null || holds(value, RUN),
  hasLog: isFlag,
  dirtyRelaxed: isFlag,
  follows: (value) => value === undefined || isText(value),
}

/** Whether `value` is an object whose fields pass their checks. Fields without a check are ignored. */
const holds = (value: unknown, checks: Readonly<Record<string, Check>>): boolean =>
  isNonArrayObject(value) && Object.entries(checks).every(([field, check]) => check(value[field]))

function wrongField(content: object): string | undefined {
  const fields: Readonly<Record<string, unknown>> = { ...content }
  return Object.entries(FILE).find(([field, check]) => !check(fields[field]))?.[0]
}
