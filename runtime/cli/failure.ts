/**
 * How the command line reports a failure: a code, a sentence and a next step on stderr, and an exit code that is part
 * of the stable interface (docs/cli.md).
 */
import { escapeLine, escapeText } from '../../core/base/control-characters.ts'
import { inShell, inTurn } from '../../core/base/hints.ts'
import { AbortError, ConcordError, type ErrorCode } from '../../core/errors.ts'
import { boundMessage } from '../../core/base/quote.ts'

/**
 * The name of the command in all messages. npx finds it in a project that has the package, and among npm's global commands,
 * where the shipped images and the instructions for systemd link it. Elsewhere npx would ask the registry.
 */
export const COMMAND = 'npx concord-kv'

export const EXIT = {
  ok: 0,
  unexpected: 1,
  usage: 2,
  notFound: 3,
  denied: 4,
  cannotConnect: 5,
  conflict: 6,
  unavailable: 7,
  unknown: 8,
  checkFailed: 9,
  limit: 10,
  // `concord lock` also exits with the code of its command, and commands rarely use these two.
  lockHeld: 75,
  lockLost: 76,
} as const

/** Exit codes of `start`, `fsck` and `recover`: they describe the node, not a call. */
export const NODE_EXIT = { config: 2, corrupted: 3, storage: 4, locked: 5 } as const

type CliCode =
  | 'USAGE'
  | 'NOT_FOUND'
  | 'CONDITION_FAILED'
  | 'CHECK_FAILED'
  | 'NOT_CONFIRMED'
  | 'ALREADY_THERE'
  | 'COMMAND_FAILED'

const CLI_EXIT: Readonly<Record<CliCode, number>> = {
  USAGE: EXIT.usage,
  NOT_FOUND: EXIT.notFound,
  CONDITION_FAILED: EXIT.conflict,
  CHECK_FAILED: EXIT.checkFailed,
  NOT_CONFIRMED: EXIT.usage,
  ALREADY_THERE: EXIT.usage,
  // Replaced by the exit code of the command, if there is one.
  COMMAND_FAILED: EXIT.unexpected,
}

/** A failure of the command itself, with its next step. */
export class CliError extends Error {
  override readonly name = 'CliError'
  readonly code: CliCode | ErrorCode
  readonly next: string | undefined
  readonly exitCode: number

  constructor(code: CliCode, message: string, next?: string)
  constructor(code: CliCode | ErrorCode, message: string, next: string | undefined, exitCode: number)
  constructor(code: CliCode | ErrorCode, message: string, next?: string, exitCode?: number) {
    super(boundMessage(message))
    this.code = code
    this.next = next
    this.exitCode = exitCode ?? CLI_EXIT[code as CliCode]
  }
}

/** @param verb a built-in verb; undefined for a verb of a plugin. */
export function exitCodeOf(error: unknown, verb?: string): number {
  if (error instanceof CliError) return error.exitCode
  if (error instanceof AbortError) return error.outcome === 'unknown' ? EXIT.unknown : EXIT.unexpected
  if (!ConcordError.is(error)) return EXIT.unexpected
  const { code, outcome, retryable } = error
  if (outcome === 'unknown' && code !== 'INTERNAL' && isWriting(verb)) return EXIT.unknown
  switch (code) {
    case 'UNAUTHORIZED':
    case 'FORBIDDEN':
      return EXIT.denied
    case 'CANNOT_CONNECT':
    case 'CONNECTION_LOST':
      return EXIT.cannotConnect
    case 'LOCK_HELD':
      return EXIT.lockHeld
    case 'LOCK_LOST':
      return EXIT.lockLost
    case 'NOT_UNIQUE':
    case 'RULE_BROKEN':
    case 'GUARD_FAILED':
      return EXIT.conflict
    case 'CHANGE_REFUSED':
      return retryable ? EXIT.unavailable : EXIT.conflict
    case 'NO_LEADER':
    case 'NOT_LEADER':
    case 'NOT_READY':
    case 'LEADERSHIP_LOST':
    case 'STOPPED':
    case 'CONFLICT':
    case 'TIMEOUT':
    case 'SNAPSHOT_TOO_OLD':
      return EXIT.unavailable
    case 'OVERLOADED':
    case 'STORAGE_FULL':
    case 'MEMORY_FULL':
    case 'REQUEST_TABLE_FULL':
    case 'REVISION_EXHAUSTED':
      return EXIT.limit
    case 'INTERNAL':
    case 'PLUGIN_FAILED':
    case 'PLUGIN_TIMEOUT':
    case 'STORAGE_FAILED':
    case 'CORRUPTED':
    case 'DIVERGED':
    case 'DIRECTORY_LOCKED':
    case 'IDENTITY_MISMATCH':
      return EXIT.unexpected
    default:
      return EXIT.usage
  }
}

/** Exit code of a node that could not start, or that failed. */
export function nodeExitCodeOf(error: unknown): number {
  if (!ConcordError.is(error)) return EXIT.unexpected
  switch (error.code) {
    case 'CORRUPTED':
    case 'DIVERGED':
      return NODE_EXIT.corrupted
    case 'STORAGE_FAILED':
    case 'STORAGE_FULL':
    case 'CANNOT_CONNECT':
    case 'CONNECTION_LOST':
      return NODE_EXIT.storage
    case 'DIRECTORY_LOCKED':
      return NODE_EXIT.locked
    // The port may become free, so a service manager should try again.
    case 'ADDRESS_IN_USE':
    case 'INTERNAL':
    case 'PLUGIN_FAILED':
    case 'PLUGIN_TIMEOUT':
      return EXIT.unexpected
    default:
      return NODE_EXIT.config
  }
}

/** Where a failure occurred; the suggested next step depends on it. */
export interface Where {
  /** A built-in verb; undefined for a verb of a plugin. */
  readonly verb?: string | undefined
  /** The first key argument of the verb, if it takes keys. */
  readonly key?: string | undefined
  /** The flags that the verb takes, such as `--all`. */
  readonly flags?: readonly string[] | undefined
  /** The data directory, for a failure of the node or of its files and not of a call. */
  readonly dir?: string | undefined
  /** The node's store is in PostgreSQL: advice about directories does not apply. */
  readonly isOnPostgres?: boolean | undefined
  /** The flags that selected the node or the config, for the next command. */
  readonly targetFlags?: string | undefined
  /** The config was loaded, so `config validate` would find nothing. */
  readonly isLoaded?: boolean | undefined
}

const members = (targetFlags: string): string =>
  `${COMMAND} members${targetFlags} shows whether it happened; it is safe to run the same command again`
const WITH_ID = 'run the same command again with the same --request-id: it applies once'
const WITHOUT_ID = 'to see whether it happened; next time --request-id ID makes a retry safe'
const oneKey = (targetFlags: string, hasId: boolean, key: string): string =>
  hasId ? WITH_ID : `${COMMAND} get ${key}${targetFlags} ${WITHOUT_ID}`

/**
 * The verbs that write, and what to do when the outcome of a write is unknown. The suggested command names the same
 * node: a user who looks at another one does not find the write there, and writes twice.
 */
const AFTER_UNKNOWN: Readonly<Record<string, (targetFlags: string, hasId: boolean, key: string) => string>> =
  {
    put: oneKey,
    del: oneKey,
    txn: (targetFlags, hasId) => (hasId ? WITH_ID : `${COMMAND} list${targetFlags} ${WITHOUT_ID}`),
    touch: (targetFlags, _, key) =>
      `${COMMAND} ttl ${key}${targetFlags} shows whether it happened; the same command again resets it`,
    import: () => 'run the same command again with --overwrite: it imports the whole file again',
    'plugin retire': () => 'run the same command again: a plugin that is already retired stays retired',
    'member add': members,
    'member remove': members,
    'member promote': members,
    'member demote': members,
    'leader transfer': (targetFlags) =>
      `${COMMAND} leader show${targetFlags} shows the leader; it is safe to run the same command again`,
  }

/** A verb of a plugin may write too, but only the plugin knows what to do after an unknown outcome. */
const isWriting = (verb: string | undefined): boolean =>
  verb === undefined || Object.hasOwn(AFTER_UNKNOWN, verb)
const NODE_VERBS: ReadonlySet<string | undefined> = new Set(['start', 'fsck', 'recover'])

const stateOf = (targetFlags: string): string =>
  `run the same command again; ${COMMAND} status${targetFlags} shows the state of the node`

/**
 * Without a leader a node cannot authorize callers: over HTTP it reports its state at /readyz only.
 */
const WITHOUT_LEADER = `run the same command again; GET /readyz?verbose=true on that node says what it waits for, and so does ${COMMAND} status on its machine, in the directory of its config`
const isElsewhere = (targetFlags: string): boolean => targetFlags.includes(' --endpoint ')
const pluginsOf = (targetFlags: string): string =>
  `${COMMAND} ${isElsewhere(targetFlags) ? 'status' : 'plugin list'}${targetFlags}`

/** The next step by error code. `targetFlags` has the flags that selected the node or the config. */
const NEXT: Readonly<Record<string, string | ((targetFlags: string) => string)>> = {
  CONFIG_INVALID: (targetFlags) => `${COMMAND} config validate${targetFlags}`,
  CONFIG_NOT_FOUND: `${COMMAND} init`,
  CONFIG_NOT_LOADED: (targetFlags) => `${COMMAND} config validate${targetFlags}`,
  IDENTITY_MISMATCH:
    'use the node.id and the cluster section that belong to the directory, or another directory',
  CHANGE_REFUSED: (targetFlags) =>
    `${COMMAND} members${targetFlags}, and run the same command again when the reason above no longer applies`,
  NO_LEADER: stateOf,
  NOT_READY: (targetFlags) => (isElsewhere(targetFlags) ? WITHOUT_LEADER : stateOf(targetFlags)),
  OVERLOADED: 'run the same command again a little later',
  PLUGIN_NOT_ENABLED: pluginsOf,
  PLUGIN_UNKNOWN: pluginsOf,
  STOPPED: (targetFlags) =>
    isElsewhere(targetFlags) ? stateOf(targetFlags) : `${COMMAND} start${targetFlags}`,
  MEMORY_FULL: (targetFlags) => `${COMMAND} status${targetFlags} shows the use and the quota`,
  STORAGE_FULL: 'free space on the volume, then run the same command again',
  UNAUTHORIZED: '--token-file FILE, or the variable CONCORD_TOKEN',
}

const DATABASE_CODES: ReadonlySet<string> = new Set([
  'CANNOT_CONNECT',
  'CONNECTION_LOST',
  'CORRUPTED',
  'DIVERGED',
  'STORAGE_FAILED',
  'STORAGE_FULL',
])

/** The next step after a failure of `start`, `fsck` or `recover`. */
function nextOfNode(code: string, where: Where): string | undefined {
  const { verb, dir = 'DIR', isLoaded = false } = where
  const word = inShell(dir)
  if (where.isOnPostgres === true && DATABASE_CODES.has(code))
    return `${COMMAND} doctor${where.targetFlags ?? ''}`
  switch (code) {
    case 'CONFIG_INVALID':
      return isLoaded ? undefined : nextOf(code, where)
    case 'CORRUPTED':
      return verb === 'fsck' ? undefined : `${COMMAND} fsck ${word}`
    case 'DIVERGED':
      return startEmptyCommand(dir, where)
    case 'DIRECTORY_LOCKED':
      return `${COMMAND} status --data ${word}, which shows the node that uses it`
    case 'STORAGE_FAILED':
      return 'check the volume and the permissions of the directory, or use another one: --data DIR'
    default:
      return nextOf(code, where)
  }
}

/** Keeps the data that was set aside, and starts the node on an empty directory. */
function startEmptyCommand(dir: string, { verb, targetFlags = '' }: Where): string {
  const same = verb === 'start' ? targetFlags : ` --data ${inShell(dir)}`
  const move = process.platform === 'win32' ? 'move' : 'mv'
  return inTurn(`${move} ${inShell(dir)} ${inShell(`${dir}.diverged`)}`, `${COMMAND} start${same}`)
}

function nextOf(code: string, { targetFlags = '' }: Where): string | undefined {
  const next = NEXT[code]
  return typeof next === 'function' ? next(targetFlags) : next
}

/** The message says how to create the first token; the flags here say for which node. */
const firstToken = ({ targetFlags = '' }: Where): string | undefined =>
  targetFlags.includes(' --data ') ? `${COMMAND} token create --bootstrap${targetFlags}` : undefined

/** A node that belongs to no cluster yet has nothing else to report. */
const WHEN_FOUNDED =
  'run the same command again when the cluster is founded: the log of the node says which members it waits for'

const isEmpty = (list: unknown): boolean => Array.isArray(list) && list.length === 0

/** Whether the config is for several nodes, and nothing says which of them is meant. */
export function lacksName(error: unknown): boolean {
  if (!ConcordError.is(error) || error.code !== 'CONFIG_INVALID') return false
  const problems = (error.details?.['problems'] ?? []) as readonly { path: string; message: string }[]
  return problems.some(({ path, message }) => path === 'node.id' && message.endsWith('found none'))
}

const WITH_NAME = 'the same with the variable CONCORD_NODE_ID, set to the name of this node'
const WHICH_NODE =
  'run the same command with --data DIR, the data directory of the node, or set CONCORD_NODE_ID'

function nextStep(error: unknown, where: Where): string | undefined {
  if (error instanceof CliError) return error.next
  if (!ConcordError.is(error)) return undefined
  const { code, outcome, retryable, details } = error
  const { verb, targetFlags = '' } = where
  // The message about lost files says what to do; another directory would hide the loss behind an empty store.
  if (code === 'STORAGE_FAILED' && details?.['action'] === 'check' && NODE_VERBS.has(verb)) return undefined
  if (NODE_VERBS.has(verb)) return lacksName(error) ? WITH_NAME : nextOfNode(code, where)
  if (verb === 'dev' && code === 'DIRECTORY_LOCKED') return '--dir PATH, for another cluster beside it'
  if (outcome === 'unknown' && code !== 'INTERNAL' && isWriting(verb)) {
    return verb === undefined
      ? undefined
      : AFTER_UNKNOWN[verb]!(targetFlags, retryable, inShell(where.key ?? 'KEY'))
  }
  // The message itself says what to do.
  if (code === 'CANNOT_CONNECT') return undefined
  if (details?.['reason'] === 'noTokens') return firstToken(where)
  if (code === 'CHANGE_REFUSED' && !retryable) return undefined
  if (code === 'PLUGIN_NOT_ENABLED' && details?.['plugin'] !== undefined) return undefined
  if (lacksName(error)) return WHICH_NODE
  if (code === 'NO_LEADER' && isEmpty(details?.['voters'])) return WHEN_FOUNDED
  if (code === 'SNAPSHOT_TOO_OLD' && verb === 'list') {
    const cursor = details?.['cursor']
    return typeof cursor === 'string'
      ? `${COMMAND} list --after ${inShell(cursor)}${targetFlags}, to continue after that key`
      : `${COMMAND} list${targetFlags}, to start from the beginning`
  }
  return nextOf(code, where) ?? (retryable ? 'run the same command again' : undefined)
}

/** `dryRun` is `--dry-run`. */
export const flagFor = (option: string): string => `--${option.replaceAll(/[A-Z]/g, '-$&').toLowerCase()}`

/** `name: true`, except in a config; or quoted text, which may be the user's and is matched only to be skipped. */
const TRUE_OPTION = /"(?:[^"\\]|\\.)*"|(?<![\w.])([a-z][A-Za-z]*): true\b(?! })/g

/** Replaces options of the API in a message by the flags of the command line. */
const withFlags = (message: string, { flags = [] }: Where): string =>
  message
    .replace(TRUE_OPTION, (text, option?: string) =>
      option !== undefined && flags.includes(flagFor(option)) ? flagFor(option) : text,
    )
    .replace(
      'give the certificate of that authority as `ca`, PEM text',
      'give the certificate of that authority by --cacert FILE',
    )
    .replace(/^connect: (?=found)/, '--endpoint: ')
    .replace('`force` does it', '--force does it')
    .replace('. With a requestId, a retry is applied only once', '')

/** `CODE: what happened. Try: what to do.` */
export function sentenceOf(error: unknown, where: Where = {}): string {
  const code = codeOf(error)
  // Only the command itself and the config list problems line by line. In the error of a call, a line break is data.
  const isOfCall = ConcordError.is(error) && !code.startsWith('CONFIG_') && !NODE_VERBS.has(where.verb)
  const escape = isOfCall ? escapeLine : escapeText
  const message = escape(withFlags(error instanceof Error ? error.message : String(error), where))
  const sentence = /[.!?…]$/.test(message) || message.includes('\n') ? message : `${message}.`
  const next = nextStep(error, where)
  return `${code}: ${sentence}${next === undefined ? '' : `${sentence.includes('\n') ? '\n' : ' '}Try: ${escape(next)}`}`
}

function codeOf(error: unknown): string {
  if (error instanceof CliError || ConcordError.is(error)) return error.code
  return error instanceof AbortError ? 'ABORTED' : 'UNEXPECTED'
}

/** An unhandled error: the stack helps more than a sentence. */
export const isUnexpected = (error: unknown): boolean => codeOf(error) === 'UNEXPECTED'
