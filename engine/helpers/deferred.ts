/**
 * Functions that defer work within a pass of the event loop, saved when this module is loaded: fake timers in an
 * application's tests (vitest, jest, sinon) replace the global functions, and run deferred work only when the test
 * advances its clock.
 *
 * runtime/system/system-ports.ts saves the clock and the timers.
 */

/** Runs a function as soon as the current code has returned. */
export const inMicrotask = globalThis.queueMicrotask

/** Runs a function at the end of the current event loop callback, before any new event is handled. */
export const atEndOfTick = process.nextTick.bind(process)
