/**
 * `concord recover`: after a permanent loss of the quorum, turns one surviving member into a new cluster. Works
 * offline, on its data directory. Data that only the lost members had is gone, and if an old member continues there
 * are two clusters: so the command checks whether the others are alive, asks for confirmation, and says what to do next.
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

export const recover = (
  cli: Cli,
  given: string | undefined,
  { unasked = false }: { readonly unasked?: boolean } = {},
): Promise<number> =>
  onDirectory(cli, 'recover', given, async (dir) => {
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

async function recoverLocked(cli: Cli, dir: string, unasked: boolean): Promise<Recovered> {
  const examined = await examine(dir, () => slicesAt(cli, dir))
  const isIntact = examined.content?.identity.hasOtherHistory === true
  const problem = examined.problems.find(({ code }) => !(isIntact && code === 'DIVERGED'))
  if (problem !== undefined) throw problem
  const { loaded } = examined
  if (loaded?.needs) {
    const { plugin, found } = loaded.needs
    const why = `its state needs plugin ${plugin} ${found}, which no config here has`
    throw new ConcordError('SLICE_MISSING', why)
  }
  const last = endOfLog(examined)
  checkRecoverable(dir, examined, last)
  const others = othersOf(examined, last)
  const silent = await checkMembersAreDown(cli, examined.content!.identity, others, unasked)
  await checkIsListed(cli, examined.content!.identity.name)
  cli.hint(facts(recoveryPreview(dir, examined, last, silent)))
  const names = others.map(({ name }) => name).join(', ')
  const question = `make ${examined.content!.identity.name} a cluster by itself, without ${names}?`
  await confirmChange(cli, question, `the store in ${dir}`)
  return recoverDirectory(dir, examined)
}

/** @throws when the directory cannot be recovered, or need not be. */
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

function othersOf({ content }: Examined, { membership }: SnapshotMeta) {
  const { name, incarnation } = content!.identity
  return Object.entries(membership.members)
    .filter(([id]) => id !== `${name}/${incarnation}`)
    .map(([id, { name: other, address }]) => ({ id, name: other, address }))
}

const IN_DOUBT =
  'the machine went down with storage.fsync other than "always": writes that this node acknowledged may be missing. ' +
  'If a majority of the voters can run, start them with --accept-loss instead: the cluster goes on, nothing else is lost'

function recoveryPreview(
  dir: string,
  examined: Examined,
  { index, term, wallTime, membership }: SnapshotMeta,
  silent: string,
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
    ['others', silent],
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
