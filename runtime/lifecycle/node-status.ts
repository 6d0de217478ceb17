/** Assembles the result of `db.status()` from the components of a node. */
import type { Status } from '../../core/api/status.ts'
import { type Machine, activeSlice, stateHash } from '../../core/machine/index.ts'
import { VERSION } from '../../engine/helpers/version.ts'
import { memoryQuotaWarning, withoutOldRecords } from '../../engine/node/quota-reports.ts'
import type { StatusReader } from '../../engine/plugin.ts'
import type { Failure } from '../../engine/ports.ts'
import { type ResolvedConfig, describeStore, filesIn, postgresIn, unsafeSettings } from '../config/index.ts'
import { IN_DOUBT } from './accept-loss.ts'
import type { NodeParts } from './embedded-node.ts'
import type { TokenGuard } from './token-guard.ts'

const FULL = 'the volume of storage.dir is full: new writes are refused until there is space for the log'
const OUT_OF_FILES = 'too many files are open (ulimit -n): new writes are refused until some are closed'

interface StatusSources extends Pick<NodeParts, 'id' | 'config' | 'host' | 'replicatedLog' | 'storage'> {
  readonly firstState?: NodeParts['firstState']
  readonly tokenGuard: TokenGuard
  /** The failure that has stopped this node, if any. */
  readonly failure: Failure | undefined
}

export function statusOf(node: StatusSources, reader: StatusReader): Status {
  const { id, config, host, replicatedLog, storage } = node
  const { name, incarnation, clusterId } = storage.identity
  const { machine } = replicatedLog
  const logStatus = replicatedLog.status()
  return {
    ...logStatus,
    node: { id, name, incarnation },
    clusterId,
    version: VERSION,
    clusterTime: machine.clusterTime,
    revision: machine.revision,
    keys: machine.users.count,
    settings: { ...machine.settings },
    stateHash: { hash: stateHash(machine), index: machine.appliedIndex },
    unsafe: warningsOf(node, logStatus),
    plugins: host.names,
    reports: Object.fromEntries([...host.reports].map(([plugin, report]) => [plugin, report(reader)])),
    lastError: node.failure ?? storage.identity.failure ?? null,
    storage: storageStatus(config),
  }
}

/** Returns the lines of `status().unsafe`. */
function warningsOf(node: StatusSources, { ready, memory }: Pick<Status, 'ready' | 'memory'>): string[] {
  const { config, host, replicatedLog, storage, firstState, tokenGuard } = node
  const warnings = [...unsafeSettings(config)]
  warnings.push(...(replicatedLog.unsafe ?? []))
  warnings.push(...host.unsafe.flatMap((line) => line() ?? []))
  warnings.push(...(firstState?.unsafe ?? []))
  warnings.push(...tokenGuard.warnings())
  if (ready) warnings.push(...inactivePlugins(config, replicatedLog.machine))
  if (replicatedLog.isFull) warnings.push(storage.log.isOutOfFiles === true ? OUT_OF_FILES : FULL)
  if (replicatedLog.isTailInDoubt) warnings.push(IN_DOUBT)
  const quotaWarning = memoryQuotaWarning(withoutOldRecords(memory, replicatedLog.machine))
  if (quotaWarning !== undefined) warnings.push(quotaWarning)
  return warnings
}

/** Returns a line of `status().unsafe` for each plugin that every member must run, but that is not active. */
const inactivePlugins = ({ definitions }: ResolvedConfig, machine: Machine): string[] =>
  Object.values(definitions)
    .filter(({ name, everyMember }) => everyMember === true && activeSlice(machine, name) === undefined)
    .map(
      ({ name }) =>
        `plugins.${name}: it is not active. Either not every member runs it yet, and the writes that it would change are refused, or it was retired, and they are stored unchanged`,
    )

function storageStatus(config: ResolvedConfig): Status['storage'] {
  const postgres = postgresIn(config)
  if (postgres !== undefined)
    return { kind: 'postgres', dir: null, fsync: 'always', location: describeStore(postgres) }
  const files = filesIn(config)
  return files === undefined
    ? { kind: 'memory', dir: null, fsync: 'never' }
    : { kind: 'file', dir: files.dir, fsync: files.fsync }
}
