/** Checks the choice with which an operator ends a fork. */
import { type Backup, type Choice, type Evidence, historyOf } from './decide.ts'

/**
 * The choice that gives up all other clusters of the same name.
 *
 * @param over one of them. Needed if the chosen cluster has no backup, or another has written on from its newest: that may have
 *   happened since the operator was told its id.
 * @returns the argument that is refused, and what was expected instead.
 */
export function choiceOf(
  evidence: Evidence,
  chosen: string,
  over: string | undefined,
): Choice | { readonly field: 'cluster' | 'over'; readonly expected: string } {
  const idsOf = (backups: readonly Backup[]): string[] => [...new Set(backups.map(({ cluster }) => cluster))]
  const named = evidence.backups.filter(({ clusterName }) => typeof clusterName === 'string')
  const found = named.find(({ cluster }) => cluster === (over ?? chosen))
  if (found === undefined) {
    const expected = `the id of a cluster with backups: ${idsOf(named).join(', ') || 'there is none'}`
    return { field: over === undefined ? 'cluster' : 'over', expected }
  }
  const { own, lineage } = historyOf(evidence, found.clusterName ?? undefined)
  const others = own.filter(({ cluster }) => cluster !== chosen)
  const next = others.find(
    (other) =>
      other.isUnchanged !== true && own.every((one) => one.cluster !== chosen || lineage.isAfter(other, one)),
  )
  if (over === undefined && next !== undefined)
    return {
      field: 'cluster',
      expected: `${next.cluster}, which has continued it; to give that one up, add --over ${next.cluster}`,
    }
  return { chosen, givenUp: idsOf(others) }
}
