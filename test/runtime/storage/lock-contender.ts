// Locks and releases the directory given as the last argument on request: by lines on stdin, or by messages
// to a thread.
import { createInterface } from 'node:readline'
import { parentPort, workerData } from 'node:worker_threads'

import { type DirectoryLock, lockDirectory } from '../../../runtime/storage/file/lock/lock.ts'

const dir = (workerData as string | null) ?? process.argv.at(-1)!
const answer = (text: string): void => {
  if (parentPort === null) console.log(text)
  else parentPort.postMessage(text)
}
let lock: DirectoryLock | undefined

async function obey(order: string): Promise<void> {
  if (order === 'release') {
    await lock?.release()
    lock = undefined
    return answer('released')
  }
  try {
    lock = await lockDirectory(dir)
    answer('locked')
  } catch (error) {
    answer(String(error))
  }
}

if (parentPort === null) createInterface(process.stdin).on('line', (line) => void obey(line))
else parentPort.on('message', (order: string) => void obey(order))
answer('ready')
