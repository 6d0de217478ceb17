/**
 * The checks of `concord doctor` for the list in docs/production.md. They never fail the command, because a setup may
 * differ on purpose. They ask the running node and not the config, which an application may pass to `open` itself. A
 * check that cannot tell returns no row.
 */
import { realpath, stat, statfs } from 'node:fs/promises'
import { dirname, isAbsolute } from 'node:path'
import type { MemberStatus, Status } from '../../../core/api/types.ts'
import { isLoopback } from '../../../engine/helpers/address.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import { type ResolvedConfig, unsafeSettings } from '../../config/index.ts'

export interface Advice extends Omit<CheckResult, 'result'> {
  readonly result: 'ok' | 'advice'
}

export interface Running {
  readonly status: Status
  readonly members: readonly MemberStatus[]
  /** How long the members took to answer. */
  readonly tookMs: number
}

interface Known {
  /** Undefined if no node has answered. */
  readonly running: Running | undefined
  /** The config of a file, if no node runs. */
  readonly config: ResolvedConfig | undefined
  /** The data directory, if the node is one of this machine. */
  readonly dir: string | undefined
}

/** The part of `reports.backup` that is read here. */
interface BackupReport {
  readonly place?: string
  readonly lastGood?: string | null
  readonly next?: string
  readonly afterChange?: object
}

/** As in the alert for a stale backup: a day, and time to make one. */
const BACKUP_HOURS = 26
const HOUR_MS = 3_600_000
const MiB = 1024 * 1024

const VOLUMES = {
  disk: 'on a disk',
  memory: 'in memory',
  container: 'usually the writable layer of a container',
  network: 'on another machine',
} as const

/** By the `type` of statfs on Linux. Other systems have no stable numbers, and FUSE can be anything. */
const FILE_SYSTEMS: ReadonlyMap<number, readonly [name: string, kind: keyof typeof VOLUMES]> = new Map([
  [0xef53, ['ext2/3/4', 'disk']],
  [0x58465342, ['XFS', 'disk']],
  [0x9123683e, ['Btrfs', 'disk']],
  [0x2fc12fc1, ['ZFS', 'disk']],
  [0xf2f52010, ['F2FS', 'disk']],
  [0x01021994, ['tmpfs', 'memory']],
  [0x858458f6, ['ramfs', 'memory']],
  [0x794c7630, ['overlayfs', 'container']],
  [0x6969, ['NFS', 'network']],
  [0xff534d42, ['CIFS', 'network']],
  [0xfe534d42, ['SMB', 'network']],
  [0x00c36400, ['CephFS', 'network']],
])

const adviceUnless = (isOk: boolean): Advice['result'] => (isOk ? 'ok' : 'advice')

export async function adviceFor(known: Known): Promise<Advice[]> {
  const { running, config, dir } = known
  const volume = await checkVolume(known)
  if (running === undefined) return [...volume, ...(config === undefined ? [] : checkSettings(config))]
  return [
    ...volume,
    ...checkQuota(running),
    ...checkVoters(running),
    ...checkBackups(running),
    ...(await checkBackupVolume(running.status, dir)),
    checkMetrics(running.status),
    ...checkHttp(running),
  ]
}

/** The plugin reports only in a cluster: without one it does nothing. */
const hasAutopilot = ({ reports }: Status): boolean => reports['autopilot'] !== undefined

const ownState = ({ status, members }: Running): MemberStatus['state'] | undefined =>
  members.find(({ id }) => id === status.node.id)?.state

const backupReport = ({ reports }: Status): BackupReport | undefined => reports['backup']

async function checkVolume({ running, config, dir }: Known): Promise<Advice[]> {
  if (dir === undefined || process.platform !== 'linux') return []
  // A directory that does not exist yet may get a volume of its own.
  const volume = await statfs(dir).catch(() => undefined)
  const fileSystem = volume && FILE_SYSTEMS.get(volume.type >>> 0)
  if (fileSystem === undefined) return []
  const [name, kind] = fileSystem
  // Only members that a plugin manages may lose their disks at each deploy.
  const needsItsDisk =
    running === undefined
      ? config !== undefined && config.membershipPlugin === undefined
      : !hasAutopilot(running.status)
  if (kind === 'container' && !needsItsDisk) return []
  return [
    {
      check: 'volume',
      result: adviceUnless(kind === 'disk'),
      found: `${name}, ${VOLUMES[kind]}: ${dir}`,
      expected: 'a local disk',
      next: 'put storage.dir on a local disk or block volume that outlasts the process and its container',
    },
  ]
}

/** A running node reports the same as `safety`. */
function checkSettings(config: ResolvedConfig): Advice[] {
  const found = unsafeSettings(config).join('; ')
  if (found === '') return []
  const expected = 'nothing that may lose data or secrets'
  return [{ check: 'settings', result: 'advice', found, expected, next: `change the config: ${found}` }]
}

function checkQuota({ members }: Running): Advice[] {
  const limits = members.flatMap(({ name, state }) => (state?.memory ? { name, ...state.memory } : []))
  if (limits.length === 0) return []
  // The capacity is never reported as less than the quota, so a quota that is too large looks like the default.
  const unlimited = limits.filter(({ quotaBytes, capacityBytes }) => quotaBytes >= capacityBytes)
  const quota = `${Math.floor(Math.min(...limits.map(({ quotaBytes }) => quotaBytes)) / MiB)} MiB`
  const names = [...new Set(unlimited.map(({ name }) => name))].join(', ')
  return [
    {
      check: 'memory quota',
      result: adviceUnless(unlimited.length === 0),
      found: names === '' ? quota : `${quota}; the quota of ${names} leaves no memory for anything else`,
      expected: 'less than the container can hold',
      next: "set limits.memoryBytes to Concord's share of the container or machine. The default suits only a node that runs alone there",
    },
  ]
}

function checkVoters({ status, members }: Running): Advice[] {
  const count = members.filter(({ role }) => role === 'voter').length
  // A node without `cluster` has no address, and one that is not ready may know an outdated membership.
  if (count === 0 || !status.ready || members.every(({ address }) => address === '')) return []
  const tolerated = Math.floor((count - 1) / 2)
  return [
    {
      check: 'voters',
      result: adviceUnless(count >= 3 && count % 2 === 1),
      found: `${count}, of which ${tolerated === 0 ? 'none' : tolerated} may fail`,
      expected: 'an odd number, at least 3',
      next: hasAutopilot(status)
        ? 'run at least three instances, and leave cluster.voters unset, or set it to 3 or 5'
        : 'add a member and promote it: an even number tolerates no more failures than one voter fewer',
    },
  ]
}

function checkBackups(running: Running): Advice[] {
  const { status } = running
  const about = { check: 'backups', expected: `a schedule, or one within ${BACKUP_HOURS} hours` }
  const report = backupReport(status)
  if (report?.next !== undefined)
    return [{ ...about, result: 'ok', found: `the next is due at ${report.next}`, next: '' }]
  // The backups of a database contain the store.
  if (status.storage.kind === 'postgres') return []
  if (report === undefined) {
    const found = `${status.node.name} runs without the plugin backup`
    return [{ ...about, result: 'advice', found, next: 'turn plugins.backup on, with a schedule' }]
  }
  // A node looks for earlier backups when it has become ready.
  const nowMs = ownState(running)?.wallMs
  if (!status.ready || nowMs === undefined || 'isDrill' in report) return []
  const { lastGood, afterChange } = report
  const last =
    afterChange === undefined ? 'the last' : 'afterChangeMs keeps only three backups; the last other one'
  const isRecent = typeof lastGood === 'string' && nowMs - Date.parse(lastGood) <= BACKUP_HOURS * HOUR_MS
  return [
    {
      ...about,
      result: adviceUnless(isRecent),
      found: `no schedule; ${last} that ${status.node.name} knows of: ${lastGood ?? 'none'}`,
      next: 'set plugins.backup.schedule, unless a job of your own creates the backups',
    },
  ]
}

async function checkBackupVolume(status: Status, dir: string | undefined): Promise<Advice[]> {
  const place = backupReport(status)?.place
  if (dir === undefined || status.storage.dir === null || place === undefined || !isAbsolute(place)) return []
  try {
    const data = await realpath(dir)
    // A node in another container has other paths than this command.
    if ((await realpath(status.storage.dir)) !== data) return []
    const existing = await nearestExisting(place)
    const isApart = (await stat(existing)).dev !== (await stat(data)).dev
    const kind = FILE_SYSTEMS.get((await statfs(existing)).type >>> 0)?.[1]
    const isFleeting = isApart && process.platform === 'linux' && (kind === 'memory' || kind === 'container')
    return [
      {
        check: 'backup volume',
        result: adviceUnless(isApart && !isFleeting),
        found: `${isFleeting ? VOLUMES[kind] : `${isApart ? 'not ' : ''}that of the data`}: ${place}`,
        expected: 'a lasting volume other than that of the data',
        next: 'set plugins.backup.s3, or plugins.backup.dir to a directory on another disk, unless you copy the backups elsewhere',
      },
    ]
  } catch {
    return []
  }
}

/** The first backup creates its directory, on the volume of this one. */
async function nearestExisting(path: string): Promise<string> {
  try {
    return await realpath(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT' || dirname(path) === path) throw error
    return nearestExisting(dirname(path))
  }
}

function checkMetrics({ plugins, node }: Status): Advice {
  const isOn = plugins.includes('prometheus')
  return {
    check: 'metrics',
    result: adviceUnless(isOn),
    found: `${node.name} runs ${isOn ? 'with' : 'without'} the plugin prometheus`,
    expected: 'metrics for the alerts',
    next: 'turn plugins.prometheus on and load the alerts (docs/monitoring.md in the package concord-kv), unless you watch the node in another way',
  }
}

function checkHttp(running: Running): Advice[] {
  const { plugins } = running.status
  if (!plugins.includes('http')) return []
  const hasAuth = plugins.includes('auth')
  const tokens: Advice = {
    check: 'tokens',
    result: adviceUnless(hasAuth),
    found: `the plugin http is on, and auth is ${hasAuth ? 'on' : 'off'}`,
    expected: 'clients of the HTTP API need a token',
    next: 'turn plugins.auth on, unless every program that reaches the HTTP API may read and write all keys. The calls of the application then need a token, too',
  }
  // Without a URL the API is in a server of the application. That server, or a proxy before loopback, may have TLS.
  const url = URL.parse(ownState(running)?.urls?.['http'] ?? '')
  if (url === null || isLoopback(url.hostname.replace(/^\[(.*)\]$/, '$1'))) return [tokens]
  const tls: Advice = {
    check: 'tls',
    result: adviceUnless(url.protocol === 'https:'),
    found: `the HTTP API is at ${url.origin}`,
    expected: 'https',
    next: 'set plugins.http.tls, unless a proxy or the network encrypts the tokens and values',
  }
  return [tokens, tls]
}
