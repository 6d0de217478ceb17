// Turns the results of a check into its last lines and its exit code.

import type { Plan } from './plan.ts'
import type { Result } from './run.ts'

const LEFT_TO_THE_GATE =
  'every test that has not run here, Windows, and the long runs of simulators, faults and upgrades'

const line = (label: string, text: string): string => `  ${label.padEnd(9)} ${text}`

export function summarize(
  { gaps, leftOut }: Pick<Plan, 'gaps' | 'leftOut'>,
  results: readonly Result[],
): { text: string; exitCode: number } {
  const failed = results.filter(({ outcome }) => outcome === 'failed').map(({ step }) => step.name)
  const isComplete = gaps.length === 0 && results.every(({ outcome }) => outcome !== 'not run')
  const verdict =
    failed.length > 0
      ? `The check FAILED in: ${failed.join('; ')}.`
      : isComplete
        ? 'The check passed.'
        : 'The check is INCOMPLETE: see the lines marked NOT RUN.'
  const lines = [
    ...results.map(({ step, outcome, detail }) => {
      const advice = outcome === 'failed' && step.advice !== undefined ? `; ${step.advice}` : ''
      return line(outcome === 'passed' ? outcome : outcome.toUpperCase(), `${step.name}: ${detail}${advice}`)
    }),
    ...gaps.map((gap) => line('NOT RUN', gap)),
    ...leftOut.map((text) => line('left out', text)),
    `Left to the gate (.ci/run): ${LEFT_TO_THE_GATE}.`,
    verdict,
  ]
  return { text: lines.join('\n'), exitCode: failed.length === 0 && isComplete ? 0 : 1 }
}
