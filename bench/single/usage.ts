/** What processes have used so far, by /proc of Linux. */
import { readdirSync, readFileSync } from 'node:fs'

export interface Used {
  /** Of all threads. */
  readonly cpuMicros: number
  /** Voluntary context switches of all threads. */
  readonly wakeups: number
}

export function usedBy(pids: readonly number[]): Used {
  let [cpuMicros, wakeups] = [0, 0]
  for (const task of pids.flatMap((pid) =>
    readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`),
  )) {
    try {
      cpuMicros += Number.parseInt(readFileSync(`${task}/schedstat`, 'latin1')) / 1000
      wakeups += numberIn(`${task}/status`, 'voluntary_ctxt_switches')
    } catch {
      // The thread has just ended.
    }
  }
  return { cpuMicros, wakeups }
}

/** The CPU time of the children of this process that have ended. Linux counts it in steps of 10 ms. */
export function endedChildrenMicros(): number {
  const afterName = readFileSync('/proc/self/stat', 'latin1').split(') ').at(-1)!
  const { 13: userTicks, 14: systemTicks } = afterName.split(' ')
  return (Number(userTicks) + Number(systemTicks)) * 10_000
}

/** System calls that write to a file, a socket or another thread. Other load does not change their number. */
export const writesBy = (pids: readonly number[]): number =>
  pids.reduce((sum, pid) => sum + numberIn(`/proc/${pid}/io`, 'syscw'), 0)

/** Bytes that the process has sent to disks. */
export const bytesWrittenBy = (pid: number): number => numberIn(`/proc/${pid}/io`, 'write_bytes')

export const residentBytes = (pid: number): number => numberIn(`/proc/${pid}/status`, 'VmRSS') * 1024

const numberIn = (file: string, field: string): number =>
  Number.parseInt(readFileSync(file, 'latin1').split(`\n${field}:`)[1]!)

/**
 * Bytes that this process has passed to the file system. Linux's count of bytes for the disk, `write_bytes`, adds 1
 * MiB for each page of a large folio.
 */
export const writtenBytes = (): number =>
  Number(/^wchar: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))?.[1])
