// Loaded before each test: gives worker threads the compile cache of the run. The audit log starts its thread with an
// empty environment, so each of several hundred threads would strip the types of its sources again: 150 ms of CPU time.

import { syncBuiltinESMExports } from 'node:module'
import workerThreads, { type WorkerOptions } from 'node:worker_threads'

const { NODE_COMPILE_CACHE } = process.env

workerThreads.Worker = class Worker extends workerThreads.Worker {
  constructor(file: string | URL, options: WorkerOptions = {}) {
    const { env } = options
    super(file, typeof env === 'object' ? { ...options, env: { ...env, NODE_COMPILE_CACHE } } : options)
  }
}
syncBuiltinESMExports()
