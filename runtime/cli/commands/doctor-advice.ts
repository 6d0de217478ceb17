/**
 * The checks with which `concord doctor` tells an operator whether a setup is fit for production. A node may work well
 * today and still have no backups, or keep its data on a volume that vanishes with its container. The checks follow the
 * list in docs/production.md.
 *
 * Each check returns rows for the command's output. A row says what was found, what was expected, and what to do
 * (`next`). Its result is `ok` or `advice`. Advice never makes the command fail, because a setup may differ from the
 * list on purpose. A check that does not apply, or lacks the facts to judge, returns no row.
 *
 * The checks get their facts from the running node. The config file could mislead them, because an application may pass
 * other options to `open`. The file is used only if no node runs, and then only for the volume and unsafe settings.
 */
import { realpath, stat, statfs } from 'node:fs/promises'
import { dirname, isAbsolute } from 'node:path'
import type { MemberStatus, Status } from '../../../core/api/status.ts'
import { isLoopback } from '../../../engine/helpers/address.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import { type ResolvedConfig, unsafeSettings } from '../../config/index.ts'

export interface Advice extends Omit<CheckResult, 'result'> {
  readonly result: 'ok' | 'advice'
}

/** What a running node has answered: its own status, and the status of each member of its cluster. */
export interface Running {
  readonly status: Status
  readonly members: readonly MemberStatus[]
  /** How long the members took to answer. */
  readonly tookMs: number
}

/** The facts from which the checks work. */
interface Known {
  /** Undefined if no node has answered. */
  readonly running: Running | undefined
  /** The config, if it comes from a file and no node is running. */
  readonly config: ResolvedConfig | undefined
  /** The data directory. Undefined unless the node is on this machine. */
  readonly dir: string | undefined
}

/** The report that the plugin `backup` adds to a node's status. Only the fields that the checks use are listed. */
interface BackupReport {
  /** Where backups are stored. For a local directory, this is its absolute path. */
  readonly place?: string
  /**
   * When the last successful backup was made, as an ISO date. It is null if the node knows of none. The extra backups
   * of `afterChange` do not count.
   */
  readonly lastGood?: string | null
  /** When the next scheduled backup is due. It is absent without a schedule. */
  readonly next?: string
  /** Present if the option `afterChangeMs` is set, which makes extra backups when keys have changed. */
  readonly afterChange?: object
}

/**
 * The age up to which a backup counts as recent: one day, plus two hours to make the next one. The Prometheus alert for
 * a stale backup has the same limit.
 */
const BACKUP_HOURS = 26
const HOUR_MS = 3_600_000
const MiB = 1024 * 1024

/** The kinds of volume, each with its description for the output. */
const VOLUMES = {
  disk: 'on a disk',
  memory: 'in memory',
  container: 'usually the writable layer of a container',
  network: 'on another machine',
} as const

/**
 * The names and kinds of file systems, by the `type` that `statfs` returns on Linux. Other operating systems have no
 * stable numbers. FUSE is left out, because any kind of storage can be behind it.
 */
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

export async function adviceFor(facts: Known): Promise<Advice[]> {
  const { running, config, dir } = facts
  const volume = await checkVolume(facts)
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

/**
 * Whether the plugin `autopilot` is at work, which replaces the cluster's members as instances come and go. Outside a
 * cluster the plugin does nothing and makes no report. So this looks for the report, not for the plugin's name.
 */
const hasAutopilot = ({ reports }: Status): boolean => reports['autopilot'] !== undefined

/** What the node that was asked has reported about itself in the list of members. */
const ownState = ({ status, members }: Running): MemberStatus['state'] | undefined =>
  members.find(({ id }) => id === status.node.id)?.state

const backupReport = ({ reports }: Status): BackupReport | undefined => reports['backup']

/** Checks that the data directory is on a local disk. */
async function checkVolume({ running, config, dir }: Known): Promise<Advice[]> {
  if (dir === undefined || process.platform !== 'linux') return []
  // If the directory does not exist yet, do not judge its parent instead. A volume may still be mounted there.
  const volume = await statfs(dir).catch(() => undefined)
  const fileSystem = volume && FILE_SYSTEMS.get(volume.type >>> 0)
  if (fileSystem === undefined) return []
  const [name, kind] = fileSystem
  // A container's own file system is lost at each deployment. That is acceptable if a plugin such as `autopilot`
  // manages the members, because it replaces a member that has lost its data.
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

/**
 * Lists the settings of the config that may lose data or secrets. This is needed only if no node runs. A running node
 * reports such settings itself, and doctor.ts shows them in rows named `safety`.
 */
function checkSettings(config: ResolvedConfig): Advice[] {
  const finding = unsafeSettings(config).join('; ')
  if (finding === '') return []
  const expected = 'nothing that may lose data or secrets'
  return [
    { check: 'settings', result: 'advice', found: finding, expected, next: `change the config: ${finding}` },
  ]
}

/** Checks that each member's quota, the limit on the memory for its data, leaves memory for other uses. */
function checkQuota({ members }: Running): Advice[] {
  const limits = members.flatMap(({ name, state }) => (state?.memory ? { name, ...state.memory } : []))
  if (limits.length === 0) return []
  // `capacityBytes` is what the member's container or machine can hold, but it is never less than the quota. So the two
  // are equal for a quota that is too large. A default quota is above half of it only with `concord start`.
  const unlimited = limits.filter(({ quotaBytes, capacityBytes, undividedQuotaBytes }) => {
    const isDefault = undividedQuotaBytes !== undefined
    return isDefault ? quotaBytes > capacityBytes / 2 : quotaBytes >= capacityBytes
  })
  const quota = `${Math.floor(Math.min(...limits.map(({ quotaBytes }) => quotaBytes)) / MiB)} MiB`
  const names = [...new Set(unlimited.map(({ name }) => name))].join(', ')
  return [
    {
      check: 'memory quota',
      result: adviceUnless(unlimited.length === 0),
      found: names === '' ? quota : `${quota}; the quota of ${names} leaves no memory for anything else`,
      expected: 'less than the container can hold',
      next: "set limits.memoryBytes to Concord's share of the container or machine. All of it suits only a node that runs alone there",
    },
  ]
}

/**
 * Checks the number of voters, the members of which a majority must accept each write. An even number gains nothing:
 * with three voters one may fail, and with four voters also only one.
 */
function checkVoters({ status, members }: Running): Advice[] {
  const count = members.filter(({ role }) => role === 'voter').length
  // Give no advice if the config has no `cluster` section, in which case the member's address is empty. Also give none
  // if the node is not ready, because its list of members may be outdated.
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

/** Checks that backups are scheduled, or else that there is a recent one. */
function checkBackups(running: Running): Advice[] {
  const { status } = running
  const about = { check: 'backups', expected: `a schedule, or one within ${BACKUP_HOURS} hours` }
  const report = backupReport(status)
  if (report?.next !== undefined)
    return [{ ...about, result: 'ok', found: `the next is due at ${report.next}`, next: '' }]
  // A store in PostgreSQL needs no backups of its own, because the backups of the database contain it.
  if (status.storage.kind === 'postgres') return []
  if (report === undefined) {
    const finding = `${status.node.name} runs without the plugin backup`
    return [{ ...about, result: 'advice', found: finding, next: 'turn plugins.backup on, with a schedule' }]
  }
  // Do not judge the age of the last backup in these cases:
  // - The node is not ready. It has not looked for existing backups yet, so `lastGood` says nothing.
  // - The node has not reported its time.
  // - The cluster only rehearses a restore (`isDrill`), and makes no backups on purpose.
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

/**
 * If backups go to a local directory, checks that they would survive the loss of the data's volume. They must be on
 * another volume, and that volume must be neither in memory nor a container's own file system.
 */
async function checkBackupVolume(status: Status, dir: string | undefined): Promise<Advice[]> {
  const place = backupReport(status)?.place
  if (dir === undefined || status.storage.dir === null || place === undefined || !isAbsolute(place)) return []
  try {
    const data = await realpath(dir)
    // The node may run in another container, where the same path means another directory. So go on only if the data
    // directory that the node reports resolves to the same directory as `dir`.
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

/**
 * Returns the real path of `path`, or of its nearest ancestor that exists. The backup directory may not exist before
 * the first backup. It will then be created on the volume of that ancestor.
 */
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

/** Checks that the HTTP API, if it is on, requires tokens and uses TLS. */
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
  // Skip the check for TLS in two cases. If there is no URL, the application serves the API from its own server, which
  // may have TLS. If the URL has a loopback address, a proxy in front of it may have TLS.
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
