/** Builds the decisions that the rules of several roles share. marks.ts explains the marks, and their order. */
import { type Mark, type MarkKind, includes } from './marks.ts'
import type { Answer, Question, Step } from './questions.ts'

export const CONTINUE: Answer = { action: 'continue' }
export const wait = (reason: string): Answer => ({ action: 'wait', reason })

/** Whether an earlier step has added a mark of this kind to the marks of one end. */
export const hasWritten = ({ written }: Question, end: Omit<Mark, 'kind'>, kind: MarkKind): boolean =>
  includes(written, { ...end, kind })

/** The step that adds a mark of this kind to the marks of one end. */
export function writeMark({ clusterId, term, backupMs }: Omit<Mark, 'kind'>, kind: MarkKind): Step {
  return { action: 'mark', mark: { clusterId, term, backupMs, kind } }
}
