/** Checks the choice with which an operator ends a fork. */
import { invalidArgument } from '../../../engine/plugin.ts'
import { type Choice, type Evidence, type Reached, historyOf } from './decide.ts'

/**
 * The choice that gives up all other clusters of the same name.
 *
 * @param over one of them. Needed if the chosen cluster has no backup, or another has written on from its newest: that may have
 *   happened since the operator was told its id.
 * @returns the choice, or else the argument that is refused and what was expected instead.
 */
export function choiceOf(
  evidence: Evidence,
  chosen: string,
  over: string | undefined,
): Choice | { readonly field: 'cluster' | 'over'; readonly expected: string } {
  const idsOf = (files: readonly Reached[]): string[] => [...new Set(files.map(({ cluster }) => cluster))]
  const named = evidence.backups.filter(({ clusterName }) => typeof clusterName === 'string')
  const found = named.find(({ cluster }) => cluster === (over ?? chosen))
  if (found === undefined) {
    const expected = `the id of a cluster with backups: ${idsOf(named).join(', ') || 'there is none'}`
    return { field: over === undefined ? 'cluster' : 'over', expected }
  }
  const { own, counted, lineage, records, choice } = historyOf(evidence, found.clusterName ?? undefined)
  const others = own.filter(({ cluster }) => cluster !== chosen)
  const next = counted.find(
    (other) =>
      other.cluster !== chosen &&
      other.isUnchanged !== true &&
      own.every((one) => one.cluster !== chosen || lineage.isAfter(other, one)),
  )
  if (over === undefined && next !== undefined)
    return {
      field: 'cluster',
      expected: `${next.cluster}, which has continued it; to give that one up, add --over ${next.cluster}`,
    }
  // A cluster that was founded after `next` continues it, so its first backup would undo the choice.
  const founded = records.filter(
    (one) => one.cluster !== chosen && one.revision >= (next?.revision ?? Infinity),
  )
  // A repetition keeps the clusters of which no file is left: they may still run.
  const earlier = choice?.chosen === chosen ? choice.givenUp : []
  return { chosen, givenUp: [...new Set([...idsOf([...others, ...founded]), ...earlier])] }
}

export interface ChoiceRequest {
  readonly chosen: string
  readonly over?: string | undefined
  /** The chosen cluster is known to exist, even if the backup destination has no trace of it. */
  readonly exists?: boolean | undefined
  /** The cluster name of the node that is asked. A node chooses only among the clusters of its name. */
  readonly clusterName?: string | undefined
}

/**
 * What the choice would give up: a sentence for each cluster.
 *
 * @throws `INVALID_ARGUMENT` - the choice is refused. `details.reason` is `unknownCluster` if `exists` would allow it.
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
  const { own, lineage, choice: earlier } = historyOf(evidence, name)
  const known = new Set(own.flatMap(({ cluster }) => lineage.lineOf(cluster)))
  if (exists !== true && !known.has(chosen))
    refuse(
      'cluster',
      'an id that a waiting node has printed. No backup mentions this id. If it is right, run the command on a node that has its data, or add --force',
      'unknownCluster',
    )
  const kept = own.filter(({ cluster }) => cluster === chosen)
  // This choice replaces an earlier one, so the cluster chosen then is given up too, even if it has no backups.
  const others = new Set([...choice.givenUp, earlier?.chosen ?? chosen])
  others.delete(chosen)
  return [...others].map((cluster) => {
    const lost = own.filter(
      (one) => one.cluster === cluster && !kept.some((state) => lineage.contains(state, one)),
    )
    const [newest] = lost
    return newest === undefined
      ? `cluster ${cluster}${lineage.lineOf(chosen).includes(cluster) ? ', which the chosen one continues' : ''}: any writes that are in none of its backups`
      : `cluster ${cluster}: the writes that only it has, up to ${newest.name} (revision ${newest.revision}), and any later ones`
  })
}

const nameOf = ({ backups }: Evidence, id: string): string | undefined =>
  backups.find(({ cluster, clusterName }) => cluster === id && typeof clusterName === 'string')
    ?.clusterName ?? undefined
