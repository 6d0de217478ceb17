/**
 * Checks the choice with which an operator ends a fork, and describes which writes the choice would lose.
 *
 * If a cluster is lost, a new cluster is created ("founded") with the same cluster name and a new id. The new cluster
 * restores a backup of the old one, and so "continues" it. If the old cluster has in fact kept running, each of the two
 * may get writes that the other lacks. That is a fork, and Concord cannot know which side should survive. So an
 * operator runs `backup choose ID`. The result is a `Choice`: the id of the chosen cluster, and the ids of the clusters
 * that are given up.
 *
 * For example, B has restored a backup of A, and both have written since. `backup choose B` gives up A, and loses the
 * writes that only A has. `choiceOf` builds that choice, and `lossesOf` words the loss for the operator.
 *
 * The functions here only compute. They work on `Evidence`, which describes the files at the backup destination: the
 * backups, the earlier choices, and the records, which are small files that each say that a cluster was founded.
 */
import { invalidArgument } from '../../../engine/plugin.ts'
import { historyOf } from './history.ts'
import type { Choice, Evidence, Reached } from './questions.ts'

/**
 * Builds the choice that keeps the cluster `chosen`, and gives up the other clusters of the same name.
 *
 * @param over the id of one of the clusters to give up (`--over`). It is required in two cases:
 *   - The chosen cluster has no backup. The cluster name is then taken from a backup of `over`.
 *   - Another cluster has restored the chosen cluster's newest backup, and has written since. An operator who copies
 *     the id from an old message of a node may not know of these writes, so `over` has to confirm their loss.
 * @returns the choice, or else the argument that is refused and what was expected instead.
 */
export function choiceOf(
  evidence: Evidence,
  chosen: string,
  over: string | undefined,
): Choice | { readonly field: 'cluster' | 'over'; readonly expected: string } {
  const idsOf = (files: readonly Reached[]): string[] => [...new Set(files.map(({ cluster }) => cluster))]
  const named = evidence.backups.filter(({ clusterName }) => typeof clusterName === 'string')
  const namedBackup = named.find(({ cluster }) => cluster === (over ?? chosen))
  if (namedBackup === undefined) {
    const expected = `the id of a cluster with backups: ${idsOf(named).join(', ') || 'there is none'}`
    return { field: over === undefined ? 'cluster' : 'over', expected }
  }
  const clusterName = namedBackup.clusterName ?? undefined
  // - `ownBackups`: the backups of this cluster name, the highest revision first.
  // - `countedBackups`: the backups in `ownBackups` that no operator has given up.
  // - `lineage`: tells which cluster continues which, and whether one backup comes after another.
  // - `choice`: the earlier choice that is in force, if any.
  const { ownBackups, countedBackups, lineage, records, choice } = historyOf(evidence, clusterName)
  const others = ownBackups.filter(({ cluster }) => cluster !== chosen)
  // Look for a successor of the chosen cluster. `next` is a backup of another cluster that has made writes of its own,
  // and whose history includes every backup of the chosen cluster.
  const next = countedBackups.find(
    (successor) =>
      successor.cluster !== chosen &&
      successor.isUnchanged !== true &&
      ownBackups.every((backup) => backup.cluster !== chosen || lineage.isAfter(successor, backup)),
  )
  if (over === undefined && next !== undefined)
    return {
      field: 'cluster',
      expected: `${next.cluster}, which has continued it; to give that one up, add --over ${next.cluster}`,
    }
  // Suppose that the operator chooses A over its successor B, but a third cluster C has already restored B's backup
  // `next`. C may have no backup yet, and is then known only by its record, whose revision is at least that of `next`.
  // Give up C too. Otherwise its first backup would count, and bring B's writes back.
  const founded = records.filter(
    (record) => record.cluster !== chosen && record.revision >= (next?.revision ?? Infinity),
  )
  // If the same cluster is chosen again, the clusters that were given up before stay on the list. They may still be
  // running, even if none of their files is left.
  const earlier = choice?.chosen === chosen ? choice.givenUp : []
  return { chosen, givenUp: [...new Set([...idsOf([...others, ...founded]), ...earlier])] }
}

export interface ChoiceRequest {
  readonly chosen: string
  readonly over?: string | undefined
  /** Skips the check that some backup mentions the chosen id, which guards against a mistyped id. */
  readonly exists?: boolean | undefined
  /** The cluster name of the node that is asked. A node chooses only among the clusters of its name. */
  readonly clusterName?: string | undefined
}

/**
 * Describes the writes that the choice would lose, with one line of text for each cluster that is given up.
 *
 * @throws `INVALID_ARGUMENT` - the choice is refused. `details.reason` is `unknownCluster` if the only problem is that
 *   no backup mentions the chosen id. Setting `exists` avoids that error.
 */
export function lossesOf(evidence: Evidence, { chosen, over, exists, clusterName }: ChoiceRequest): string[] {
  const refuse = (field: 'cluster' | 'over', expected: string, reason = 'refusedChoice'): never => {
    throw invalidArgument(field, field === 'over' ? over : chosen, expected, {
      details: { field, expected, reason },
    })
  }
  if (over === chosen) refuse('over', 'the id of a cluster other than the chosen one')
  const choice = choiceOf(evidence, chosen, over)
  if ('field' in choice) return refuse(choice.field, choice.expected)
  const name = nameOf(evidence, over ?? chosen)
  if (clusterName !== undefined && name !== clusterName)
    refuse(
      over === undefined ? 'cluster' : 'over',
      `the id of a cluster named "${clusterName}", not "${name}"`,
    )
  const { ownBackups, lineage, choice: earlier } = historyOf(evidence, name)
  // An id is known if its cluster has a backup, or if a cluster with a backup continues it.
  const knownIds = new Set(ownBackups.flatMap(({ cluster }) => lineage.lineOf(cluster)))
  if (exists !== true && !knownIds.has(chosen))
    refuse(
      'cluster',
      'an id that a waiting node has printed. No backup mentions this id. If it is right, run the command on a node that has its data, or add --force',
      'unknownCluster',
    )
  const keptBackups = ownBackups.filter(({ cluster }) => cluster === chosen)
  // This choice replaces an earlier one, so the cluster chosen then is given up too, even if it has no backups.
  const others = new Set([...choice.givenUp, earlier?.chosen ?? chosen])
  others.delete(chosen)
  return [...others].map((cluster) => {
    const lost = ownBackups.filter(
      (backup) => backup.cluster === cluster && !keptBackups.some((state) => lineage.contains(state, backup)),
    )
    const [newest] = lost
    return newest === undefined
      ? `cluster ${cluster}${lineage.lineOf(chosen).includes(cluster) ? ', which the chosen one continues' : ''}: any writes that are in none of its backups`
      : `cluster ${cluster}: the writes that only it has, up to ${newest.name} (revision ${newest.revision}), and any later ones`
  })
}

/** The cluster name of the cluster with this id, as one of its backups states it. */
const nameOf = ({ backups }: Evidence, id: string): string | undefined =>
  backups.find(({ cluster, clusterName }) => cluster === id && typeof clusterName === 'string')
    ?.clusterName ?? undefined
