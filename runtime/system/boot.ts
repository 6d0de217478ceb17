/**
 * Detects whether the machine was restarted since an earlier run: writes that were acknowledged in a relaxed fsync mode
 * may then be missing. The Linux kernel has an id for each boot. Elsewhere, and where that id is hidden, the boot time is
 * computed from the uptime and the wall clock. Without either, every restart of the node counts as one of the machine.
 */
import fs from 'node:fs'
import os from 'node:os'
import type { Clock } from '../../engine/ports.ts'

/** More than the resolution of both clocks, and less than a machine needs to restart and start a node. */
const TOLERANCE_MS = 3000

/** Identifies the current boot of a machine. */
export interface Machine {
  /** The kernel's id of this boot. Throws if there is none. */
  kernelId(): string
  /** Time since the boot. May throw. */
  uptimeMs(): number
}

const thisMachine: Machine = {
  kernelId: () => fs.readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim(),
  uptimeMs: () => os.uptime() * 1000,
}

/** The boot id for `isSameBoot`. Empty if the machine provides none. */
export function bootId(clock: Pick<Clock, 'wallMs'>, machine: Machine = thisMachine): string {
  const id = attempt(() => machine.kernelId()) ?? ''
  if (id !== '') return id
  const upMs = attempt(() => Math.round(machine.uptimeMs()))
  return upMs === undefined ? '' : `since ${Math.round(clock.wallMs()) - upMs} up ${upMs}`
}

/** False if it is uncertain. `then` was written before `now`. */
export function isSameBoot(then: string, now: string): boolean {
  const [before, after] = [computed(then), computed(now)]
  if (before === undefined || after === undefined) return then !== '' && then === now
  return after.upMs >= before.upMs && Math.abs(after.sinceMs - before.sinceMs) <= TOLERANCE_MS
}

function computed(id: string): { readonly sinceMs: number; readonly upMs: number } | undefined {
  const [, since, up] = /^since (-?\d+) up (\d+)$/.exec(id) ?? []
  return up === undefined ? undefined : { sinceMs: Number(since), upMs: Number(up) }
}

function attempt<R>(ask: () => R): R | undefined {
  try {
    return ask()
  } catch {
    return undefined
  }
}
