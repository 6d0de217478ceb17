/** Builds the decisions that the rules of several roles share. marks.ts explains the marks, and their order. */
import { type Mark, type MarkKind, includes } from './marks.ts'
import type { Answer, Question, Step } from './questions.ts'

export const CONTINUE: Answer = { action: 'continue' }
export const wait = (reason: string): Answer => ({ action: 'wait', reason })

/** The step that adds a mark of this kind to the marks of one end. Undefined if an earlier step has added it. */
export function markOnce({ written }: Question, end: Omit<Mark, 'kind'>, kind: MarkKind): Step | undefined {
  const mark = { clusterId: end.clusterId, term: end.term, backupMs: end.backupMs, kind }
  return includes(written, mark) ? undefined : { action: 'mark', mark }
}

/**
 * The next step in claiming an open end; undefined once the claim is complete. The last voter may write `resumed` at the
 * same time. Each step is followed by a new listing, so `replaced` is written only if the end is still open after
 * `claimed`.
 */
export const nextClaimStep = (question: Question, end: Mark): Step | undefined =>
  markOnce(question, end, 'claimed') ?? markOnce(question, end, 'replaced')
