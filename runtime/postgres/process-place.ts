/** Says where this process runs, so that processes on the same machine can see at once when one of them has ended. */
import { hostname, networkInterfaces } from 'node:os'
import type { Clock } from '../../engine/ports.ts'
import { bootId, isSameBoot } from '../system/boot.ts'
import { isRunning, pidNamespace } from '../system/pids.ts'
import { type Place, digest } from './process-report.ts'

/** Whether the process at `place` ran on the same machine as this one, and no longer runs. */
export function hasEnded(place: Place, ownPlace: Place, clock: Clock): boolean {
  return place.machine === ownPlace.machine && !isRunning(place.pid) && isSameBoot(place.boot, bootId(clock))
}

/**
 * Describes where this process runs. The digest `machine` includes the network addresses, because clones of a virtual
 * machine have the same host name and boot id.
 */
export function placeOfThisProcess(clock: Clock): Place {
  const host = hostname()
  const machine = digest(JSON.stringify([host, pidNamespace(), addresses()]))
  return { host, pid: process.pid, machine, boot: bootId(clock) }
}

function addresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
  } catch {
    // Some sandboxes refuse the call.
    return []
  }
}
