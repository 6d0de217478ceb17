/**
 * Encodes the values of a large answer one after another, with pauses in which the node does its other work: a leader that
 * encodes for too long loses its leadership.
 */
import type { Clock } from '../../core/ports.ts'
import type { Encoded } from '../protocol/frames.ts'
import type { Answer } from '../protocol/messages.ts'

const STEP_MS = 2

/** Leaves an answer as it is if a value cannot be encoded: sending it then fails with the right outcome. */
export async function encodedAnswer(
  answer: Answer,
  encode: (value: unknown) => Encoded,
  clock: Clock,
): Promise<Answer> {
  const values: Encoded[] = []
  let untilMs = clock.monotonicMs() + STEP_MS
  try {
    for (const value of answer.values) {
      values.push(encode(value))
      if (clock.monotonicMs() < untilMs) continue
      await new Promise<void>((resolve) => clock.soon(resolve))
      untilMs = clock.monotonicMs() + STEP_MS
    }
  } catch {
    return answer
  }
  return { head: answer.head, values }
}
