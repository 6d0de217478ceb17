/** Describes the process that asks for a lock, so that an operator can find its holder. */
import { hostname } from 'node:os'
import { invalidArgument } from '../../../engine/plugin.ts'
import type { LockProcess } from './types.ts'

const MAX_HOST_LENGTH = 255

/** Read once, because every acquisition needs it. */
export const THIS_PROCESS: Pick<LockProcess, 'host' | 'pid'> = { host: hostname(), pid: process.pid }

/** The three fields alone; undefined for any other value, since anybody who may write a ticket can put one there. */
export function processIn(input: unknown): LockProcess | undefined {
  const { host, pid, sinceMs } = Object(input) as LockProcess
  const isValid =
    typeof host === 'string' &&
    host.length <= MAX_HOST_LENGTH &&
    Number.isSafeInteger(pid) &&
    Number.isSafeInteger(sinceMs)
  return isValid ? { host, pid, sinceMs } : undefined
}

export function checkProcess(method: string, input: unknown): LockProcess | undefined {
  const checked = processIn(input)
  if (checked !== undefined || input === undefined) return checked
  const expected = `{ host, pid, sinceMs }: a string of at most ${MAX_HOST_LENGTH} characters, and two whole numbers`
  throw invalidArgument('process', input, expected, { prefix: method })
}
