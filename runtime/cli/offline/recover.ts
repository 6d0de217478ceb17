/**
 * The command `concord recover`, which is the last resort when a cluster has lost its majority for good.
 *
 * A cluster can commit writes only while a majority of its voting members run. If two of three machines are destroyed,
 * the survivor would wait for ever. This command rewrites the data directory of the stopped survivor, so that it
 * becomes the only member of a new cluster with the same data. The other nodes can then join it with empty directories.
 *
 * There are two dangers. Writes that only the lost members had are gone. And if old members continue after all, there
 * are two clusters. So this file checks that the directory is sound and that the other members are down, shows what
 * will be lost, and asks for confirmation. Then `recoverDirectory` rewrites the files, and the operator is told what to
 * do next.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { SnapshotMeta } from '../../../core/raft/index.ts'
import type { Cli } from '../cli.ts'
import { confirmChange } from '../confirm.ts'
import { onDirectory } from './directory-command.ts'
import { type Examined, examine, isInDoubt, slicesAt } from './examine.ts'
import { CliError, COMMAND, EXIT } from '../failure.ts'
import { checkIsListed, checkMembersAreDown } from './recover-peers.ts'
import { type Recovered, recoverDirectory, resumeRecovery, endOfLog } from './recover-directory.ts'
import { facts } from '../text.ts'

/**
 * Runs the command, and returns its exit code. If a previous recovery was interrupted while it replaced the files, the
 * command only finishes that recovery, and asks nothing.
 *
 * @param dirArgument the data directory, if the user has named one.
 * @param unasked continue even if it is not possible to check that the other members are down.
 */
export const recover = (
  cli: Cli,
  dirArgument: string | undefined,
  { unasked = false }: { readonly unasked?: boolean } = {},
): Promise<number> =>
  onDirectory(cli, 'recover', dirArgument, async (dir) => {
    const recovered =
      (await resumeRecovery(dir, () => slicesAt(cli, dir))) ?? (await recoverLocked(cli, dir, unasked))
    cli.show(recovered, () => describe(recovered))
    cli.hint(AFTERWARDS)
    return EXIT.ok
  })

const AFTERWARDS =
  'Now: move the data directory of every other member aside; it may hold backups. If the config has cluster.members,\n' +
  'it must list this node on every member, or the others found a second, empty cluster. Start this node, then the others,\n' +
  'each when the previous one has joined it.\n' +
  'A member that starts on its old data is refused; two of them could go on as the old cluster.'

/**
 * Makes all checks, asks for confirmation, and then rewrites the directory. The caller holds the lock of the directory.
 */
async function recoverLocked(cli: Cli, dir: string, unasked: boolean): Promise<Recovered> {
  const examined = await examine(dir, () => slicesAt(cli, dir))
  // Any problem in the directory stops the recovery, except `DIVERGED` together with `hasOtherHistory`. Such a node was
  // barred from starting only because its history differs from its cluster's. Its data is intact, and can begin a new
  // cluster.
  const isIntact = examined.content?.identity.hasOtherHistory === true
  const problem = examined.problems.find(({ code }) => !(isIntact && code === 'DIVERGED'))
  if (problem !== undefined) throw problem
  const { loaded } = examined
  // The recovery writes a new snapshot of the whole state, so it needs the code of each plugin that has a part in that
  // state.
  if (loaded?.needs) {
    const { plugin, found } = loaded.needs
    const message = `its state needs plugin ${plugin} ${found}, which no config here has`
    throw new ConcordError('SLICE_MISSING', message)
  }
  const last = endOfLog(examined)
  checkRecoverable(dir, examined, last)
  const others = othersOf(examined, last)
  const othersText = await checkMembersAreDown(cli, examined.content!.identity, others, unasked)
  await checkIsListed(cli, examined.content!.identity.name)
  cli.hint(facts(recoveryPreview(dir, examined, last, othersText)))
  const names = others.map(({ name }) => name).join(', ')
  const question = `make ${examined.content!.identity.name} a cluster by itself, without ${names}?`
  await confirmChange(cli, question, `the store in ${dir}`)
  return recoverDirectory(dir, examined)
}

/**
 * Throws if the directory cannot be recovered, or need not be. `membership` lists the members as of the end of the log.
 * A member's id is `name/incarnation`, where the incarnation tells apart the data directories that a node of this name
 * has had.
 */
function checkRecoverable(dir: string, { content }: Examined, { membership }: SnapshotMeta): void {
  const { name, incarnation, clusterId } = content!.identity
  const id = `${name}/${incarnation}`
  if (clusterId === '')
    throw new CliError('USAGE', `${dir} belongs to no cluster yet: there is nothing to recover`)
  if (!Object.hasOwn(membership.members, id)) {
    throw new ConcordError('NODE_REMOVED', `${id} is no longer a member of its cluster`)
  }
  if (Object.keys(membership.members).length > 1) return
  throw new CliError('USAGE', `${name} is a cluster by itself already`, `${COMMAND} start`)
}

/** Returns the members at the end of the log, without this node. */
function othersOf({ content }: Examined, { membership }: SnapshotMeta) {
  const { name, incarnation } = content!.identity
  return Object.entries(membership.members)
    .filter(([id]) => id !== `${name}/${incarnation}`)
    .map(([id, { name: memberName, address }]) => ({ id, name: memberName, address }))
}

/**
 * The warning for a log that may have lost its last entries, because they were not yet on disk at a crash of the
 * machine.
 */
const IN_DOUBT =
  'the machine went down with storage.fsync other than "always": writes that this node acknowledged may be missing. ' +
  'If a majority of the voters can run, start them with --accept-loss instead: the cluster goes on, nothing else is lost'

/**
 * Returns the labelled lines that the operator sees before confirming. `othersText` is the finding of
 * `checkMembersAreDown`.
 */
function recoveryPreview(
  dir: string,
  examined: Examined,
  { index, term, wallTime, membership }: SnapshotMeta,
  othersText: string,
): [string, string][] {
  const { content } = examined
  const { name, incarnation, clusterId } = content!.identity
  const isVoter = membership.voters.includes(`${name}/${incarnation}`)
  const since = wallTime === 0 ? '' : `, written ${new Date(wallTime).toISOString()}`
  return [
    ['directory', dir],
    ['node', `${name}, ${isVoter ? 'a voter' : 'a learner'} of cluster ${clusterId}`],
    ['last entry', `index ${index} of term ${term}${since}`],
    ...(isInDoubt(examined) ? [['in doubt', IN_DOUBT] satisfies [string, string]] : []),
    ['others', othersText],
    ['lost', 'every write that only the others have, acknowledged or not: everything after this last entry'],
    ['kept', 'everything in this log; its last writes may never have been acknowledged'],
    [
      'compare',
      'of several surviving members, recover the one whose last entry has the highest term, then index',
    ],
  ]
}

function describe({ dir, node, clusterId, previousClusterId, index, revision, before }: Recovered): string {
  return facts([
    ['directory', dir],
    ['node', node],
    ['cluster', `${clusterId}, it was ${previousClusterId}`],
    ['revision', `${revision ?? 'unknown here'}, at index ${index}`],
    ['old data', `${before}: remove it when you no longer need it`],
  ])
}
