/**
 * Asks every member whether it supports a value or a slice before that enters the log, and collects the
 * objections.
 */
import { ConcordError } from '../../errors.ts'
import type { Machine } from '../../machine/index.ts'
import { decodeObjection } from '../peers/peer-answers.ts'
import { type PeerCall, encodeCall } from '../peers/peer-calls.ts'
import type { CallDeadline } from '../replicated-log.ts'
import type { NodeState } from '../node-state.ts'

/** A member that has not answered within this time counts as an objection. */
const ANSWER_MS = 1000

export interface Objection {
  /** The name of the member. */
  readonly member: string
  readonly reason: string
  /** False: the member did not answer, and `reason` is the error of the call. */
  readonly isAnswer: boolean
}

/** The objections of all other members, learners included. */
export async function objections(
  node: NodeState,
  call: PeerCall,
  deadline: CallDeadline = { deadlineMs: Infinity },
): Promise<Objection[]> {
  const bounded = { ...deadline, deadlineMs: Math.min(deadline.deadlineMs, node.nowMs() + ANSWER_MS) }
  const request = encodeCall(call)
  const self = node.id
  const others = Object.entries(node.membership.members).filter(([id]) => id !== self)
  const all = await Promise.all(
    others.map(([id, { name: member }]) =>
      node.ports.network.call(id, request, bounded).then(
        (answer): Objection => ({ member, reason: decodeObjection(answer), isAnswer: true }),
        (error: Error): Objection => ({ member, reason: error.message, isAnswer: false }),
      ),
    ),
  )
  return all.filter(({ reason }) => reason !== '')
}

/** Why a node with this machine does not support a slice; empty when it does. */
export function objectionToSlice({ slices }: Machine, name: string, version: number): string {
  const found = slices.get(name)
  if (found === undefined) return 'it does not have the plugin, or has it off'
  return found.version >= version ? '' : `it has version ${found.version} of its commands`
}

/** @throws `SLICE_MISSING`, `NOT_READY` - a member has objected, or could not be asked. Nothing was done. */
export function throwIfSliceMissing(name: string, version: number, found: readonly Objection[]): void {
  const objection = found.find(({ isAnswer }) => isAnswer) ?? found[0]
  if (objection === undefined) return
  const { member, reason, isAnswer } = objection
  const details = { plugin: name, version, member }
  if (!isAnswer) {
    const text = `plugin "${name}": every member has to confirm version ${version} of the plugin first; ${member}: ${reason}`
    throw new ConcordError('NOT_READY', text, { details })
  }
  const text = `plugin "${name}": ${member} cannot apply its commands (version ${version}): ${reason}. Turn it on at every member, learners too, and call again`
  throw new ConcordError('SLICE_MISSING', text, { details })
}
