/**
 * Keeps the speed of the machine out of tests that use real files in a simulated cluster.
 *
 * The plugins `backup` and `audit-log` write real files, and a backup is compressed in the thread pool. `testCluster`
 * does not know of that "real work", and lets simulated time run on meanwhile. On a busy disk, one write can then take
 * minutes of simulated time, so deadlines pass and timers fire at other moments in each run.
 */
import { createHook } from 'node:async_hooks'
import crypto from 'node:crypto'
import type { EventEmitter } from 'node:events'
import { syncBuiltinESMExports } from 'node:module'
import { after, before } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import * as zlib from 'node:zlib'
import { Simulation } from '../../runtime/testing/simulation.ts'

type Method = (...args: unknown[]) => unknown
type Wrapper = (this: EventEmitter, original: Method, ...args: unknown[]) => unknown

/** The names under which Node.js lists a pending file operation. */
const FILE_REQUEST = /^FSReq|CloseReq$/

/** The number of pending calls of zstd and scrypt. Node.js does not list these, so they are counted here. */
let computations = 0

/** The ids of pending file operations with a callback. Node.js does not list `readFile` and `writeFile`, which are among them. */
const fileCalls = new Set<number>()
const fileCallsHook = createHook({
  init: (id, type) => void (type === 'FSREQCALLBACK' && fileCalls.add(id)),
  before: (id) => void fileCalls.delete(id),
  destroy: (id) => void fileCalls.delete(id),
  trackPromises: false,
})

const hasRealWork = (): boolean =>
  computations > 0 ||
  fileCalls.size > 0 ||
  process.getActiveResourcesInfo().some((name) => FILE_REQUEST.test(name))

/**
 * In all tests of the calling file, simulated time stands still while the process has real work. So real work takes no
 * simulated time. To test a slow upload, delay it with `before` of `memoryPlace()`.
 *
 * Call it at the top level of a test file. It does not cover sockets, worker threads or child processes. A test must
 * not poll a file without a pause, because simulated time would then never pass.
 */
export function holdTimeDuringRealWork(): void {
  const restores: (() => void)[] = []

  /** Unlike `mock.method`, it keeps no record of the calls. A simulation makes hundreds of thousands. */
  function wrap(owner: object, name: string, wrapper: Wrapper): void {
    const original = Reflect.get(owner, name) as Method
    Reflect.set(owner, name, function (this: EventEmitter, ...args: unknown[]) {
      return wrapper.call(this, original.bind(this), ...args)
    })
    restores.push(() => Reflect.set(owner, name, original))
  }

  before(() => {
    fileCallsHook.enable()
    wrap(Simulation.prototype, 'settled', async (settled) => {
      await settled()
      while (hasRealWork()) await setImmediate()
    })
    // The plugin `backup` keeps the functions `zstdCompress` and `zstdDecompress` when it is loaded, so it is too late
    // to replace them. Each call of them creates a stream, gives it the callback as `cb`, and listens for its errors.
    for (const { prototype } of [zlib.ZstdCompress, zlib.ZstdDecompress])
      wrap(prototype, 'on', function (on, event, listener) {
        if (event === 'error' && Reflect.get(this, 'cb') !== undefined) {
          computations++
          on('close', () => computations--)
        }
        return on(event, listener)
      })
    wrap(crypto, 'scrypt', (scrypt, ...args) => {
      const done = args.pop() as Method
      scrypt(...args, (...result: unknown[]) => {
        computations--
        done(...result)
      })
      computations++
    })
    syncBuiltinESMExports()
  })

  after(() => {
    fileCallsHook.disable()
    fileCalls.clear()
    for (const restore of restores) restore()
    syncBuiltinESMExports()
  })
}
