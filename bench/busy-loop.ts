/** Stands for an application's own work: blocks this thread for 5 to 15 ms in each pass of the event loop. */

const LEAST_MS = 5
const MOST_MS = 15

const neverNotified = new Int32Array(new SharedArrayBuffer(4))
let next: NodeJS.Immediate | undefined

export function setBusy(isBusy: boolean): void {
  clearImmediate(next)
  next = isBusy ? setImmediate(block) : undefined
}

/** Sleeps instead of computing, so that the result does not depend on the number of cores. */
function block(): void {
  Atomics.wait(neverNotified, 0, 0, LEAST_MS + Math.random() * (MOST_MS - LEAST_MS))
  next = setImmediate(block)
}
