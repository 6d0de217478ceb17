// The checks that `concord doctor` prints.

import assert from 'node:assert/strict'
import type { Run } from '../../support/cli/command.ts'

export interface Check {
  readonly result: string
  readonly check: string
  readonly found: string
  readonly expected: string
  readonly next: string | null
}

/** Every check by its name. */
export async function diagnosis(
  run: Run,
  code: number,
  flags: readonly string[] = [],
): Promise<Readonly<Record<string, Check>>> {
  const ran = await run(['doctor', '--timeout', '2s', ...flags])
  assert.equal(ran.code, code, `${ran.stdout}\n${ran.stderr}`)
  const checks = JSON.parse(ran.stdout) as Check[]
  for (const { result, check, found, expected, next } of checks) {
    assert.ok(found !== '' && expected !== '', check)
    assert.equal(next === null, result === 'ok', `${check} says what to do when it is not ok`)
  }
  return Object.fromEntries(checks.map((each) => [each.check, each]))
}
