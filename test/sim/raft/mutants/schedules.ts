/** Bugs in `db.schedule`. */
import type { Mutant } from './mutant.ts'

const mutant = (id: string, name: string, [file, find, put]: readonly [string, string, string]): Mutant => ({
  id,
  name,
  needs: 'node',
  directed: 'coordination',
  edits: [{ file: `plugins/coordination/schedules/${file}`, find, put }],
})

const tested = (
  id: string,
  name: string,
  edit: readonly [string, string, string],
  pattern: RegExp,
  file = 'schedule-deploys.slow.test.ts',
): Mutant => ({
  id,
  name,
  edits: mutant(id, name, edit).edits,
  test: { file: `test/plugins/coordination/${file}`, pattern },
})

export const scheduleMutants: readonly Mutant[] = [
  mutant('J01', 'claims a run although the record has changed', [
    'write-step.ts',
    'compare: [{ key: state, revision: stored.state?.revision ?? 0 }],',
    'compare: [],',
  ]),
  mutant('J02', 'runs a planned time again when it passes on a slower clock', [
    'step-times.ts',
    'due.filter((time) => !isNoted(record.noted, time))',
    'due.filter((time) => !record.waiting.includes(time) && time !== record.last?.plannedMs)',
  ]),
  mutant('J03', 'starts a run during that of another process', ['step.ts', 'if (isBusy || ', 'if (']),
  mutant('J04', 'skips the planned times that a faster clock has left behind', [
    'record.ts',
    'from <= timeMs && timeMs <= to',
    'timeMs <= to',
  ]),
  mutant('J05', 'keeps only the latest planned time that waits', [
    'step-times.ts',
    'all.slice(-backlog)',
    'all.slice(-1)',
  ]),
  mutant('J06', 'repeats the run of a process that has died', [
    'step.ts',
    '  const withOutcomes = withRunOutcomes(start, { nextId, ended, hasRunKey: isBusy })',
    `  let withOutcomes = withRunOutcomes(start, { nextId, ended, hasRunKey: isBusy })
  const dead = run === undefined && withOutcomes.last?.id !== nextId && state?.value.last
  if (dead && dead.outcome === 'running')
    withOutcomes = { ...withOutcomes, waiting: [dead.plannedMs, ...withOutcomes.waiting] }`,
  ]),
  tested(
    'J07',
    'drops a planned time if the answer to its claim is lost',
    ['step-outcomes.ts', '[unused.plannedMs, ...record.waiting]', 'record.waiting'],
    /a claim whose answer is lost starts once/,
    'schedule.slow.test.ts',
  ),
  tested(
    'J08',
    'does not repeat a run that is lost or has failed',
    ['attempts.ts', 'if (isOk || attempt.attempt > attempt.retries)', 'if (isOk || attempt.attempt > 0)'],
    /with 2 retries .* seed 1$/,
  ),
  tested(
    'J09',
    'does not count the planned times without a process',
    ['step-times.ts', 'missedCount + missed.length - takenBack.length', 'missedCount'],
    /a time is not missed if a process that was slower/,
    'schedule-runs.slow.test.ts',
  ),
]
