/**
 * Tells an operator how to end a fork, in which two clusters of one name each have writes that the other lacks. Only
 * an operator may give up one side, with the command `backup choose`.
 */
import { inShell } from '../../../core/base/hints.ts'
import { type History, givesUp, headsOf } from './history.ts'
import type { Backup } from './questions.ts'

/** Begins every description of a fork, so that `forkInReason` finds it. */
const FORKED = 'the history has forked'
const WHERE = 'Without a config file, run the command beside a node, and add --data with its data directory'
const choose = (cluster: string): string => `npx --no-install concord-kv backup choose ${inShell(cluster)}`

/** Returns the description of a fork within a reason to wait, if any. A reason may have passed through an `Error`. */
export const forkInReason = (text: string): string | undefined => RegExp(`${FORKED}.*`, 's').exec(text)?.[0]

export function describe({ cluster, name, ancestry }: Backup): string {
  const text = `cluster ${cluster}, up to ${name}`
  if (ancestry?.beganMs === undefined) return text
  return `${text} (its history began at ${new Date(ancestry.beganMs).toJSON()})`
}

export function forkText({ head, otherHead }: { readonly head: Backup; readonly otherHead: Backup }): string {
  return `${FORKED}: there are writes only in ${describe(head)}, and only in ${describe(otherHead)}. Choose the one that continues, and give up the rest: \`${choose(head.cluster)}\`, or the same with ${otherHead.cluster}. ${WHERE}`
}

/** The advice for a node with data of `cluster`, which competes with the backup `rival`. */
export function diskForkText(history: History, cluster: string, rival: Backup): string {
  const fork = `${FORKED}: this node has the data of cluster ${cluster}, which lacks the writes of ${describe(rival)}`
  const keepDisk = `give up those writes, run \`${choose(cluster)} --over ${inShell(rival.cluster)}\``
  if (givesUp(history.choice, cluster))
    return `${fork}. An operator has given up this node's cluster: move this node's data directory aside. Only to reverse that choice, and ${keepDisk}. ${WHERE}`
  // If the backups have forked too, an emptied node would only wait again. So advise the operator to choose first.
  const chooseFirst = headsOf(history).kind === 'fork' ? `run \`${choose(rival.cluster)}\`, and ` : ''
  return `${fork}. To continue with this data, and ${keepDisk}. To continue with those, ${chooseFirst}move this node's data directory aside. ${WHERE}`
}

/** Returns the reason to wait if a choice has given up every backup; otherwise undefined. */
export function emptyChoiceText(history: History): string | undefined {
  const { choice, countedBackups, ownBackups } = history
  if (choice === undefined || countedBackups.length > 0) return undefined
  const headsWithoutChoice = headsOf({ ...history, countedBackups: ownBackups })
  if (headsWithoutChoice.kind === 'none') return undefined
  const { head } = headsWithoutChoice
  return `an operator has chosen cluster ${choice.chosen}, which has no backup. Start its instances with their data, and make one. Or continue with ${describe(head)}: \`${choose(head.cluster)}\`. ${WHERE}`
}

/**
 * Returns a message for the operator if a new cluster would not go on from the backups of the `running` cluster,
 * because of a fork or a choice. Otherwise returns undefined.
 */
export function forkIn(history: History, running?: string): string | undefined {
  const { choice } = history
  if (running !== undefined && choice?.givenUp.includes(running) === true)
    return `an operator has given up this cluster for cluster ${choice.chosen}. Its writes will be lost: stop its instances, and move their data directories aside. Only to reverse that choice, run \`${choose(running)} --over ${inShell(choice.chosen)}\`. ${WHERE}`
  const heads = headsOf(history)
  return heads.kind === 'fork' ? forkText(heads) : emptyChoiceText(history)
}
