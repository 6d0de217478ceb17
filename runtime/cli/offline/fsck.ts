/**
 * `concord fsck` tells an operator whether the data directory of a stopped node is sound, without changing the data. A
 * starting node gives up at the first problem, whereas this command reports all that it finds.
 *
 * `examine` does the checking. It reads the snapshots and the log of writes, whose files are called segments. It then
 * builds the store's state from them in memory, as a node would. This file turns the findings into a `Report`, which is
 * printed as JSON or as lines of text, and chooses the exit code.
 */
import { basename, relative } from 'node:path'
import { ConcordError, type ErrorCode } from '../../../core/errors.ts'
import type { Slice } from '../../../core/machine/index.ts'
import type { ReadLog } from '../../storage/file/log/recovery.ts'
import type { Cli } from '../cli.ts'
import { onDirectory } from './directory-command.ts'
import { examine, isInDoubt, slicesAt } from './examine.ts'
import { EXIT, NODE_EXIT, nodeExitCodeOf } from '../failure.ts'
import type { Need, State } from './stored-state.ts'
import { facts } from '../text.ts'

interface Report {
  readonly dir: string
  readonly ok: boolean
  readonly node: string
  readonly clusterId: string
  readonly snapshots: readonly { readonly file: string; readonly index: number; readonly bytes: number }[]
  readonly log: LogReport | null
  /** For a damaged log, the index of the last readable entry in each segment. Empty if the log is intact. */
  readonly readable: readonly { readonly file: string; readonly lastIndex: number }[]
  /**
   * Whether acknowledged writes may be missing at the end of the log. That can happen if the machine went down while
   * `storage.fsync` was not "always", because some writes may not have reached the disk.
   */
  readonly inDoubt: boolean
  /** Files that were never completed. A node removes them when it starts. */
  readonly halfWritten: readonly string[]
  /** The state that the files contain; null when it was not requested, or cannot be built. */
  readonly state: State | null
  /** A plugin whose code is needed to apply the data, but is missing here. The state is then incomplete. */
  readonly needs: Need | null
  readonly problems: readonly { readonly code: string; readonly message: string }[]
}

interface LogReport {
  readonly segments: number
  readonly entries: number
  readonly firstIndex: number | null
  readonly lastIndex: number | null
  /** The Raft term of the last entry. The term is a number that grows with each election of a leader. */
  readonly lastTerm: number | null
  /** Whether the node shut down in order, and was not killed or cut off by a crash. */
  readonly cleanStop: boolean
  /**
   * The size of an interrupted write at the end of the log. It was never acknowledged, and a starting node cuts it off.
   */
  readonly tornBytes: number
}

/**
 * Checks the directory `dirArgument`, or else that of the selected node, and returns the exit code. `onDirectory`
 * locks the directory meanwhile, so that no node can start on it. If `load` is false, the state is not built.
 */
export const fsck = (
  cli: Cli,
  dirArgument: string | undefined,
  { load }: { readonly load: boolean },
): Promise<number> =>
  onDirectory(cli, 'fsck', dirArgument, async (dir) => {
    const report = await check(dir, load ? () => slicesAt(cli, dir) : undefined)
    cli.show(report, () => describe(report))
    return report.ok ? EXIT.ok : exitCodeFor(report)
  })

/** `slices` loads the code with which plugins apply their log entries. If it is undefined, the state is not built. */
async function check(dir: string, slices: (() => Promise<readonly Slice[]>) | undefined): Promise<Report> {
  const examined = await examine(dir, slices)
  const { content, snapshots, log, readable, halfWritten, loaded, problems } = examined
  return {
    dir,
    ok: problems.length === 0,
    node: content?.identity.name ?? '',
    clusterId: content?.identity.clusterId ?? '',
    snapshots: snapshots.map(({ path, meta: { index }, bytes }) => ({ file: basename(path), index, bytes })),
    log: log === undefined ? null : reportOf(log),
    readable: readable.map(({ path, lastIndex }) => ({ file: basename(path), lastIndex })),
    inDoubt: isInDoubt(examined),
    halfWritten: halfWritten.map((path) => relative(dir, path)),
    state: loaded?.state ?? null,
    needs: loaded?.needs ?? null,
    problems: problems.map(({ code, message }) => ({ code, message })),
  }
}

function reportOf({ image: { entries }, segments, last, usedTo, cleanStop }: ReadLog): LogReport {
  return {
    segments: segments.length,
    entries: entries.length,
    firstIndex: entries[0]?.index ?? null,
    lastIndex: entries.at(-1)?.index ?? null,
    lastTerm: entries.at(-1)?.term ?? null,
    cleanStop,
    // In the last segment, complete writes end at `last.end`, and the written bytes end at `usedTo`.
    tornBytes: Math.max(0, usedTo - last.end),
  }
}

/** Returns the exit code with which a node would fail for the most severe problem. */
function exitCodeFor({ problems }: Report): number {
  const codes = problems.map(({ code }) => nodeExitCodeOf(new ConcordError(code as ErrorCode, '')))
  // The most severe comes first.
  const worst = [NODE_EXIT.storage, NODE_EXIT.corrupted, EXIT.unexpected, NODE_EXIT.config]
  return worst.find((code) => codes.includes(code)) ?? EXIT.unexpected
}

const IN_DOUBT =
  'the machine went down with storage.fsync other than "always": writes that were acknowledged may be missing at the end. ' +
  'A member of a cluster does not vote until a leader has replicated them to it again'

function describe(report: Report): string {
  const { dir, ok, node, clusterId, snapshots, log, readable, halfWritten, state, needs, problems } = report
  const pairs: [string, string][] = [
    ['directory', dir],
    ['node', `${node}, cluster ${clusterId}`],
    ...snapshots.map(({ file, bytes }): [string, string] => ['snapshot', `${file}, ${bytes} bytes`]),
  ]
  if (log !== null) {
    const range =
      log.firstIndex === null
        ? 'no entries'
        : `entries ${log.firstIndex} to ${log.lastIndex} (term ${log.lastTerm})`
    pairs.push(['log', `${log.segments} ${log.segments === 1 ? 'segment' : 'segments'}, ${range}`])
    pairs.push([
      'last stop',
      log.cleanStop ? 'clean' : 'not clean: the process was killed, or the machine went down',
    ])
    if (log.tornBytes > 0) {
      pairs.push(['torn', `${log.tornBytes} bytes of a write that was never acknowledged; a node cuts them`])
    }
  }
  if (report.inDoubt) pairs.push(['in doubt', IN_DOUBT])
  for (const { file, lastIndex } of readable) pairs.push(['readable', `${file} up to entry ${lastIndex}`])
  for (const file of halfWritten) pairs.push(['half-written', `${file}; a node removes it when it starts`])
  if (state !== null) {
    const { index, revision, keys, hash } = state
    pairs.push(['state', `revision ${revision}, ${keys} keys, hash ${hash}, at entry ${index}`])
  }
  if (needs !== null) {
    const { plugin, found, at } = needs
    pairs.push([
      'needs',
      `plugin ${plugin}, ${found}: without it, ${at} and everything after it were not applied. Use the config that has it: --config FILE`,
    ])
  }
  for (const { code, message } of problems) pairs.push(['problem', `${code}: ${message}`])
  const isNewer = problems[0]?.code === 'UNSUPPORTED'
  pairs.push(['verdict', ok ? 'sound' : isNewer ? 'written by a newer version' : 'damaged'])
  return facts(pairs)
}
