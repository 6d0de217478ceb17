/**
 * The command `concord doctor`, which helps an operator to find out why a node does not start or is not healthy. It
 * checks what a node depends on: the config, packages, certificates, PostgreSQL, the port, the disk and the plugins. If
 * the command can reach the node, it also asks the node about its own state and about the other members of its cluster.
 *
 * Each check reports a result, what was found, what was expected and what to do. The command fails if a check has the
 * result `failed`, but not for a warning. It changes nothing, except that it writes and removes small files to try the
 * disk and the services that plugins use.
 *
 * builtin-verbs.ts registers the command, and `checksOf` lists the checks in their order. Throughout this file,
 * `cli.targetFlags` is the text of the flags with which the user selected the node or the config, such as `--data DIR`.
 * Suggested commands repeat these flags, so that they reach the same node.
 */
import { fdatasync } from 'node:fs'
import { open, rm, stat, statfs } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { checkCertificateDates } from '../../../engine/helpers/certificate-dates.ts'
import { escapeLine } from '../../../engine/helpers/control-characters.ts'
import { isDirectory } from '../../../engine/helpers/make-directory.ts'
import { volumeSpace } from '../../../engine/helpers/volume-space.ts'
import { type ResolvedConfig, filesIn, postgresIn, textOfRefusal } from '../../config/index.ts'
import { ConcordError, messageOf } from '../../../core/errors.ts'
import { LOST_MAJORITY } from '../../../engine/node/waiters.ts'
import { NO_FILE } from '../../config/resolve.ts'
import { listenAddress } from '../../lifecycle/node-peers.ts'
import { nodeDisk } from '../../storage/file/disk.ts'
import { sizesOfFiles } from '../../storage/file/file-sizes.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { readCertificates } from '../../transport/certificates.ts'
import { portProblem } from '../../transport/probe.ts'
import type { MemberStatus } from '../../../core/api/status.ts'
import type { CheckResult } from '../../../engine/plugin.ts'
import type { Cli } from '../cli.ts'
import { checkDataPlugins } from './data-plugins.ts'
import { type Advice, type Running, adviceFor } from './doctor-advice.ts'
import { WITH_TOKEN, checkPlugins, checkReports, checkValuePlugins } from './doctor-plugins.ts'
import { CliError, COMMAND } from '../failure.ts'
import { dataDirectory, runsWithoutConfigFile, withNode } from '../connection.ts'
import { loadConfig } from '../load-config.ts'
import { missingPackages } from '../missing-packages.ts'
import { bold } from '../text.ts'
import { wrap } from '../wrap.ts'

const WIDTH = 80
const FSYNCS = 20
const FSYNC_BYTES = 4096
/** Tolerated clock difference between members, in addition to the duration of the status call. */
const SKEW_MS = 1000
/** The disk check warns unless the volume has room for this many more segments, the files of the Raft log. */
const SPARE_SEGMENTS = 4
/** A volume with less free space than this counts as full. See `checkSnapshotFits`. */
const FULL_BYTES = 2 * 1024 * 1024

interface Check extends Omit<CheckResult, 'result' | 'next'> {
  readonly result: CheckResult['result'] | Advice['result']
  /** What to do; null when nothing is to be done. */
  readonly next: string | null
}

export async function doctor(cli: Cli): Promise<void> {
  const checks = [
    checkResult('node.js', 'ok', process.versions.node, 'a supported version'),
    ...(await checksOf(cli)),
  ]
  if (cli.output === 'table') printChecks(cli, checks)
  else cli.rows(checks, [])
  const failed = checks.filter(({ result }) => result === 'failed')
  if (failed.length === 0) return
  const names = failed.map(({ check }) => check).join(', ')
  throw new CliError(
    'CHECK_FAILED',
    `${failed.length} of ${checks.length} checks failed: ${names}`,
    failed[0]!.next!,
  )
}

/** Prints the findings on stdout, and what to do about them on stderr. */
function printChecks(cli: Cli, checks: readonly Check[]): void {
  const nameWidth = Math.max(...checks.map(({ check }) => escapeLine(check).length))
  const label = (result: string, check: string): string =>
    `${result.padEnd('warning'.length)}  ${escapeLine(check).padEnd(nameWidth)}  `
  const indent = label('', '')
  process.stdout.write(`${bold(`${label('RESULT', 'CHECK')}FOUND`, cli.color)}\n`)
  for (const { result, check, found, expected } of checks) {
    const text = result === 'ok' ? found : `${found}\nexpected: ${expected}`
    cli.line(
      label(result, check) +
        wrap(text, WIDTH - indent.length)
          .map(escapeLine)
          .join(`\n${indent}`),
    )
  }
  const hints = new Set(checks.flatMap(({ check, next }) => (next === null ? [] : `${check}: ${next}`)))
  for (const hint of hints) cli.hint(wrap(hint, WIDTH - 2).join('\n  '))
}

async function checksOf(cli: Cli): Promise<Check[]> {
  let config: ResolvedConfig
  try {
    config = await configToCheck(cli)
  } catch (error) {
    const next = `${COMMAND} config validate${cli.targetFlags}`
    return [checkResult('config', 'failed', messageOf(error), 'a config that loads', next)]
  }
  if (config.storage !== 'memory') cli.mustBeHere()
  const files = filesIn(config)
  const running = config.storage === 'memory' ? undefined : await nodeStatus(cli)
  const isRunning = running !== undefined && !isAbsent(running)
  const answered = running instanceof Error ? undefined : running
  const dir = files === undefined ? undefined : await dataDirectory(cli)
  return [
    await checkConfig(cli, config),
    ...checkPackages(config, isRunning),
    ...(await checkCertificates(cli, config)),
    // The database is listed before the node, because a failing database is also the reason why the node is not ready.
    ...(await checkPostgres(config, running)).map(asCheck),
    ...checkNode(cli, config, running),
    ...(running === undefined || isAbsent(running) ? await checkPort(config) : []),
    ...(answered === undefined ? [] : checkMembers(answered, config)),
    ...(files === undefined
      ? []
      : await checkDisk(
          cli,
          dir!,
          files.segmentBytes,
          config,
          cli.endpoints === undefined ? answered : undefined,
        )),
    ...(dir === undefined ? [] : await checkDataPlugins(dir, config, isRunning)).map(asCheck),
    ...checkReports(answered?.status.reports ?? {}).map(asCheck),
    ...(await checkPlugins(cli, config, isRunning, answered?.status.plugins ?? [])).map(asCheck),
    ...(
      await adviceFor({
        running: answered,
        config: isRunning || config.file === undefined ? undefined : config,
        dir: cli.endpoints === undefined ? dir : undefined,
      })
    ).map(asCheck),
  ]
}

/**
 * Loads the node's config. In the mode `production`, loading fails if there is no config file. But an application may
 * have given its node all options through `open({ … })`. If such a node is running, the config is loaded in the mode
 * `development` instead, which needs no file.
 */
async function configToCheck(cli: Cli): Promise<ResolvedConfig> {
  try {
    return await loadConfig(cli, { nameFromDir: cli.data, willUseStore: true })
  } catch (error) {
    const isMissing = ConcordError.is(error) && error.code === 'CONFIG_NOT_FOUND' && cli.config === undefined
    if (isMissing && (await runsWithoutConfigFile(cli))) return loadConfig(cli, { mode: 'development' })
    throw error
  }
}

function checkResult(
  check: string,
  result: Check['result'],
  finding: string,
  expected: string,
  next: string | null = null,
): Check {
  return { check, result, found: finding, expected, next: result === 'ok' ? null : next }
}

const asCheck = ({ check, result, found, expected, next }: CheckResult | Advice): Check =>
  checkResult(check, result, found, expected, next)

const okOr = (isOk: boolean, otherwise: 'warning' | 'failed'): Check['result'] => (isOk ? 'ok' : otherwise)

// ------------------------------------------------------------------------------------------ the config

async function checkConfig(cli: Cli, { file, warnings: all, refusals }: ResolvedConfig): Promise<Check> {
  const next = `${COMMAND} config validate${cli.targetFlags}`
  // If the running node has read no config file, it may have got its options from `open`. Then do not warn about the
  // missing file, and do not fail for the defaults, with which that node does not run.
  const needsNoFile = file === undefined && (await runsWithoutConfigFile(cli))
  const findings = [...refusals.map(textOfRefusal), ...all]
  if (refusals.length > 0 && !needsNoFile)
    return checkResult('config', 'failed', findings.join('; '), 'a config with which a node starts', next)
  const warnings = needsNoFile ? findings.filter((text) => !text.startsWith(NO_FILE)) : findings
  const none = needsNoFile ? 'none, and the running node has read none' : 'none, and defaults'
  const finding = warnings.length === 0 ? (file ?? none) : warnings.join('; ')
  return checkResult('config', okOr(warnings.length === 0, 'warning'), finding, 'no warnings', next)
}

/**
 * Reports the npm packages that the config needs and that are not installed here.
 *
 * @param isRunning whether the node is running. Missing packages are then only a warning, because the node has found
 * what it needs to run, perhaps in a bundle or in another installation.
 */
function checkPackages(config: ResolvedConfig, isRunning: boolean): Check[] {
  const missing = missingPackages(config)
  if (missing === undefined) return []
  const { isRequired, reasons, install } = missing
  const result = isRequired && !isRunning ? 'failed' : 'warning'
  return [checkResult('packages', result, reasons.join('; '), 'all that the config needs', install)]
}

async function checkCertificates(cli: Cli, { cluster, node }: ResolvedConfig): Promise<Check[]> {
  if (cluster?.tls === undefined) return []
  try {
    const dates = await readCertificates(cluster.tls, node.id)
    return [asCheck(checkCertificateDates(cluster.tls.cert, dates, systemPorts.clock.wallMs()))]
  } catch (error) {
    const next = `${COMMAND} config validate${cli.targetFlags}`
    return [
      checkResult('certificate', 'failed', messageOf(error), 'files of cluster.tls that peers accept', next),
    ]
  }
}

// -------------------------------------------------------------------------------- the node, the others

/**
 * Asks the node for its own status and for the status of all members. Returns a `ConcordError` instead of throwing it.
 */
async function nodeStatus(cli: Cli): Promise<Running | ConcordError> {
  try {
    return await withNode(cli, async (node) => {
      const status = await node.status()
      const fromMs = systemPorts.clock.monotonicMs()
      const members = await node.cluster.status()
      return { status, members, tookMs: systemPorts.clock.monotonicMs() - fromMs }
    })
  } catch (error) {
    if (ConcordError.is(error)) return error
    throw error
  }
}

/** Whether no node can be reached. A node that refuses the caller is not absent: it is running, and holds its ports. */
const isAbsent = (running: Running | ConcordError): boolean =>
  running instanceof Error && running.code === 'CANNOT_CONNECT'

function checkNode(cli: Cli, { file }: ResolvedConfig, running: Running | ConcordError | undefined): Check[] {
  const expected = 'a node that is ready'
  if (running === undefined) return [checkResult('node', 'ok', "not asked: storage is 'memory'", expected)]
  if (running instanceof Error) {
    if (isAbsent(running)) {
      const start = `${COMMAND} start${cli.targetFlags}`
      const next = file === undefined ? `${start}; or start your application, if that opens the store` : start
      const finding = `the checks of a running node were skipped: ${running.message}`
      return [checkResult('node', 'warning', finding, expected, next)]
    }
    const next = running.code === 'UNAUTHORIZED' ? WITH_TOKEN : `${COMMAND} status${cli.targetFlags}`
    return [checkResult('node', 'failed', running.message, expected, next)]
  }
  const { ready, role, term, node, unsafe, lastError, waitsFor, storage, leader } = running.status
  const onPostgres = leader === null ? 'the database does not respond' : 'on PostgreSQL'
  const part = storage.kind === 'postgres' ? onPostgres : `${role} of term ${term}`
  const standing = typeof waitsFor === 'string' ? `waits for ${waitsFor}` : part
  const state = `${node.name}: ${ready ? 'ready' : 'not ready'}, ${standing}`
  const checks = [
    checkResult(
      'node',
      okOr(ready, 'failed'),
      state,
      expected,
      `${COMMAND} status --cluster${cli.targetFlags}`,
    ),
  ]
  for (const finding of unsafe) {
    checks.push(
      checkResult(
        'safety',
        'warning',
        finding,
        'nothing that may lose data or secrets',
        'change the option that it names',
      ),
    )
  }
  if (lastError !== null) {
    const finding = `${new Date(lastError.at).toISOString()} ${lastError.code}: ${lastError.message}`
    checks.push(
      checkResult('last failure', 'warning', finding, 'none', `${COMMAND} status${cli.targetFlags}`),
    )
  }
  return checks
}

/**
 * Checks that a majority of the voters answers, and that the members agree on the time, the version of Concord and the
 * plugins that see values.
 */
function checkMembers({ members, tookMs }: Running, { membershipPlugin }: ResolvedConfig): Check[] {
  const voters = members.filter(({ role }) => role === 'voter')
  if (voters.length === 0)
    return members.some(({ role }) => role === 'process') ? checkProcesses(members) : []
  const silent = members.filter(({ reachable }) => !reachable).map(({ name }) => name)
  const answering = voters.filter(({ reachable }) => reachable).length
  const spare = answering - (Math.floor(voters.length / 2) + 1)
  const finding = `${answering} of ${voters.length} voters answer${silent.length === 0 ? '' : `; silent: ${silent.join(', ')}`}`
  const quorum = spare < 0 ? 'failed' : okOr(silent.length === 0, 'warning')
  const states = members.flatMap(({ state }) => state ?? [])
  const clocks = states.map(({ wallMs }) => wallMs)
  const skewMs = Math.round(Math.max(...clocks) - Math.min(...clocks))
  const next = 'check the logs of this node and of the silent members, and the network between them'
  const isClose = skewMs <= SKEW_MS + tookMs
  return [
    checkResult(
      'quorum',
      quorum,
      finding,
      'all members',
      spare < 0 && membershipPlugin !== undefined ? `${next}. ${LOST_MAJORITY}` : next,
    ),
    checkResult(
      'clocks',
      okOr(isClose, 'warning'),
      `${skewMs} ms apart`,
      `at most ${SKEW_MS} ms apart`,
      'run NTP on every machine',
    ),
    checkVersions(members),
    ...checkValuePlugins(members).map(asCheck),
  ]
}

/**
 * Takes the place of `checkMembers` for a store in PostgreSQL, whose members are the processes that use the database.
 * They need no quorum, and their clocks do not matter.
 */
function checkProcesses(members: readonly MemberStatus[]): Check[] {
  const silent = members.filter(({ reachable }) => !reachable).map(({ name }) => name)
  const finding = `${members.length - silent.length} of ${members.length} report${silent.length === 0 ? '' : `; silent: ${silent.join(', ')}`}`
  const next = 'check their logs; a process that has ended leaves the list by itself'
  return [
    checkResult('processes', okOr(silent.length === 0, 'warning'), finding, 'all', next),
    checkVersions(members),
    ...checkValuePlugins(members).map(asCheck),
  ]
}

function checkVersions(members: readonly MemberStatus[]): Check {
  const versions = [...new Set(members.flatMap(({ state }) => state?.version ?? []))]
  return checkResult(
    'versions',
    okOr(versions.length < 2, 'warning'),
    versions.join(', '),
    'one',
    `finish the upgrade; ${COMMAND} members shows the version of each`,
  )
}

// ----------------------------------------------------------------------------------------- the machine

/**
 * Checks the database, if the store is in PostgreSQL. Leaves out the unsafe settings that the running node has reported
 * too, because `checkNode` lists them already.
 */
async function checkPostgres(
  config: ResolvedConfig,
  running: Running | ConcordError | undefined,
): Promise<CheckResult[]> {
  const postgres = postgresIn(config)
  if (postgres === undefined) return []
  const { checkDatabase } = await import('./doctor-database.ts')
  const nodeFindings = running === undefined || running instanceof Error ? [] : running.status.unsafe
  return (await checkDatabase(postgres)).filter(({ found }) => !nodeFindings.includes(found))
}

async function checkPort({ cluster, sources }: ResolvedConfig): Promise<Check[]> {
  if (cluster === undefined) return []
  const { listen, warning } = await listenAddress(cluster, sources)
  const problem = await portProblem(listen)
  const finding = problem ?? warning ?? `${listen} is free`
  return [
    checkResult(
      'port',
      problem === undefined ? okOr(warning === undefined, 'warning') : 'failed',
      finding,
      'an address to listen on',
      'cluster.listen',
    ),
  ]
}

/**
 * Checks the free space for the data directory. If the directory exists and a snapshot still fits, also measures how
 * fast its disk syncs.
 */
async function checkDisk(
  cli: Cli,
  dir: string,
  segmentBytes: number,
  { raft }: ResolvedConfig,
  running: Running | undefined,
): Promise<Check[]> {
  try {
    const { place, freeBytes } = await volumeOf(dir)
    const stuck = await checkSnapshotFits(dir, freeBytes, running)
    if (stuck !== undefined) return [stuck]
    const enough = SPARE_SEGMENTS * segmentBytes
    const space = okOr(freeBytes >= enough, 'warning')
    const checks = [
      checkResult(
        'disk space',
        space,
        freeBytes === Infinity
          ? `the file system of ${place} reports no sizes`
          : `${megabytes(freeBytes)} free at ${place}`,
        `${megabytes(enough)} or more`,
        'free space on the volume',
      ),
    ]
    if (place !== dir) return checks
    const times = await fsyncTimes(dir)
    const worst = times.at(-1)!
    const finding = `median ${times[times.length >> 1]!.toFixed(1)} ms, slowest ${worst.toFixed(1)} ms of ${times.length}`
    const expected = `each within raft.heartbeatMs, ${raft.heartbeatMs} ms`
    checks.push(
      checkResult(
        'fsync',
        okOr(worst <= raft.heartbeatMs, 'warning'),
        finding,
        expected,
        'use a faster disk, or a dedicated one',
      ),
    )
    return checks
  } catch (error) {
    return [
      checkResult(
        'disk',
        'failed',
        messageOf(error),
        'a writable directory',
        `${COMMAND} start${cli.targetFlags}, which reports the reason`,
      ),
    ]
  }
}

/**
 * Returns a failed check if the next snapshot would not fit on the volume, and otherwise undefined. A node can delete
 * old parts of its Raft log only after it has written a snapshot. Without one, the log grows until the volume is full.
 * Then even deletes fail, because they have to be written to the log too.
 */
async function checkSnapshotFits(
  dir: string,
  freeBytes: number,
  running: Running | undefined,
): Promise<Check | undefined> {
  const { totalBytes, logBytes, snapshotBytes } = await sizesOfFiles(nodeDisk, dir)
  // A snapshot can use the free space, and the space of the files that the node gives up for it: the ballast, which
  // only reserves space, and the change log, the history of changes. The free space is measured a second time, because
  // a new snapshot may have replaced an old one since the first measurement.
  const roomBytes =
    Math.max(freeBytes, (await volumeOf(dir)).freeBytes) + totalBytes - logBytes - snapshotBytes
  const memory = running?.status.memory
  // Estimate the size of the next snapshot. The data may have grown or shrunk since the last one.
  // Without a running node, take the size of the last snapshot. If the log has filled the volume, assume that the log
  // holds new data, and add its size.
  // With a running node, take the size of the last snapshot too, but at most the memory in use, and at least the size
  // of the values. Everything except the values takes less than three times `heapUsedBytes`, so what remains of
  // `usedBytes` after that is values.
  const neededBytes =
    memory === undefined
      ? snapshotBytes + (freeBytes < FULL_BYTES ? logBytes : 0)
      : Math.max(memory.usedBytes - 3 * memory.heapUsedBytes, Math.min(memory.usedBytes, snapshotBytes))
  if (neededBytes <= roomBytes) return undefined
  return checkResult(
    'disk space',
    'failed',
    `the volume of ${dir} has ${megabytes(roomBytes)} for the next snapshot, so the log cannot be freed`,
    `${megabytes(neededBytes)} or more`,
    'enlarge the volume, free space on it, or delete keys. If deletes fail too, see ConcordStorageFull in docs/runbook.md',
  )
}

const megabytes = (bytes: number): string => `${Math.floor(bytes / 1024 / 1024)} MiB`

/**
 * Returns the free space for the directory, or for its nearest ancestor that exists. `place` is the directory that was
 * measured. `freeBytes` is infinite if the file system reports no sizes.
 */
async function volumeOf(dir: string): Promise<{ readonly place: string; readonly freeBytes: number }> {
  let place = dir
  while (!(await isDirectory(place, { stat })) && dirname(place) !== place) place = dirname(place)
  const { freeBytes, totalBytes } = volumeSpace(await statfs(place))
  return { place, freeBytes: totalBytes === 0 ? Infinity : freeBytes }
}

/**
 * Times a series of small writes to a temporary file in the data directory, each followed by fdatasync. Returns the
 * durations in ms, in ascending order.
 */
async function fsyncTimes(dir: string): Promise<number[]> {
  const path = join(dir, `.doctor-${process.pid}.tmp`)
  const { clock } = systemPorts
  const times: number[] = []
  const file = await open(path, 'wx', 0o600)
  try {
    for (let at = 0; at < FSYNCS; at++) {
      const fromMs = clock.monotonicMs()
      await file.write(Buffer.alloc(FSYNC_BYTES, at), 0, FSYNC_BYTES, at * FSYNC_BYTES)
      await promisify(fdatasync)(file.fd)
      times.push(clock.monotonicMs() - fromMs)
    }
  } finally {
    await file.close()
    await rm(path, { force: true })
  }
  return times.sort((a, b) => a - b)
}
