/** Stops servers and deletes directories when the process ends early: by an uncaught error, a signal, or its parent's end. */
import { constants } from 'node:os'

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

const pending = new Set<() => void>()

/** Runs `cleanUp` if the process ends before the returned function is called. The last one registered runs first. */
export function onEarlyExit(cleanUp: () => void): () => void {
  if (pending.size === 0) listen('on')
  pending.add(cleanUp)
  return () => {
    if (pending.delete(cleanUp) && pending.size === 0) listen('off')
  }
}

function listen(change: 'on' | 'off'): void {
  process[change]('exit', cleanUpAll)
  process[change]('disconnect', exitWithParent)
  for (const signal of SIGNALS) process[change](signal, exitBySignal)
}

function cleanUpAll(): void {
  for (const cleanUp of [...pending].toReversed()) cleanUp()
}

function exitWithParent(): void {
  process.exit(1)
}

function exitBySignal(signal: NodeJS.Signals): void {
  process.exit(128 + constants.signals[signal])
}
